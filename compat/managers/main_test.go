// Package managers replays the flags, files and requests of tools that manage etcd clusters. The tools themselves do not
// run. All addresses are on loopback, also where a tool listens on all interfaces.
package managers

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// replay runs a tool's steps on Quorate. In full size they also run on etcd, which shows that the replay is right.
func replay(t *testing.T, steps func(*testing.T, harness.Kind)) {
	t.Run("quorate", func(t *testing.T) {
		t.Parallel()
		steps(t, harness.Ours)
	})
	if harness.Full() {
		t.Run("etcd", func(t *testing.T) {
			t.Parallel()
			steps(t, harness.Real)
		})
	}
}

// milliseconds returns a tool's long Raft timeout in full size, and otherwise a fifth of it.
func milliseconds(full int) int { return harness.Size(full/5, full) }
