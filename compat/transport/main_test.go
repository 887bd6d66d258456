// Package transport tests listeners, TLS, HTTP/2 and misbehaving clients.
package transport

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
