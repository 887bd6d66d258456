// Package monitoring tests metrics, alerts, logs, traces and the server side of the console.
package monitoring

import (
	"testing"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
