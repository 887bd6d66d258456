//go:build soak

package stress

import (
	"path/filepath"
	"testing"
	"time"

	"quorate/compat/harness"
)

// TestSoak runs three members under load and faults for up to two hours. The build tag keeps it
// out of the ordinary run.
func TestSoak(t *testing.T) {
	duration := time.Duration(harness.Scaled(t, "minutes", 2, 120)) * time.Minute
	Soak(t, harness.Seed(t), duration, filepath.Join(harness.Root(), "..", "target", "plots"))
}
