// Package backup tests continuous backups against an S3 server.
package backup

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
