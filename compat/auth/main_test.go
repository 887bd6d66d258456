// Package auth tests authentication, permissions, rate limits and the audit log.
package auth

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
