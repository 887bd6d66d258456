// Package cluster tests replication, membership and migration in clusters of both products.
package cluster

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
