// Package api compares the v3 API with etcd, over gRPC and through the JSON gateway.
package api

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
