package stress

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
