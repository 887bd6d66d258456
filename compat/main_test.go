package compat

import (
	"fmt"
	"os"
	"testing"

	"quorate/compat/harness"
)

// TestMain fails the run if any Quorate member has logged a panic, even if its test passed.
func TestMain(m *testing.M) {
	code := m.Run()
	for _, line := range harness.Panics() {
		fmt.Printf("panic of a member: %.4000s\n", line)
		code = 1
	}
	os.Exit(code)
}
