// Package proxies tests the gRPC proxy and the TCP gateway.
package proxies

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
