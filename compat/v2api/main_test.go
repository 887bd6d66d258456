// Package v2api compares the v2 API, URL discovery and the HTTP proxy with etcd 3.4.
package v2api

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
