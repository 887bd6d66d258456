// Package manual runs the tutorial and the recovery steps, and generates the reference pages from the code.
package manual

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
