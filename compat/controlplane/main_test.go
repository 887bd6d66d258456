//go:build soak

// Package controlplane measures a real Kubernetes control plane on both products.
package controlplane

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
