// Package startup tests flags, configuration files, bootstrap, name resolution and `quorate preflight`.
package startup

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
