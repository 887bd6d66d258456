//go:build soak

package stress

import (
	"path/filepath"
	"testing"
	"time"

	"quorate/compat/harness"
)

// TestSoak runs three members under load and faults for COMPAT_SOAK_MINUTES. The build tag keeps it
// out of the ordinary run.
func TestSoak(t *testing.T) {
	duration := time.Duration(harness.EnvInt(t, "COMPAT_SOAK_MINUTES", 120)) * time.Minute
	if duration <= 0 {
		t.Fatal("COMPAT_SOAK_MINUTES must be at least 1")
	}
	Soak(t, harness.Seed(t), duration, filepath.Join(harness.Root(), "..", "target", "plots"))
}
