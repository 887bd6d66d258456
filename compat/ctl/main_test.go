// Package ctl compares `quorate ctl` and `quorate bench` with the tools of etcd.
package ctl

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
