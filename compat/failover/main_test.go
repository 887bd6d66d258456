// Package failover tests leadership and leases while members stop, crash or stall.
package failover

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
