// Package storage tests data directories, crash recovery, snapshots and `quorate utl`.
package storage

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
