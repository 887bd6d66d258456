// Package cost checks that no request grows faster than its job. docs/internals/cost.md explains the method.
package cost

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
