package harness

import (
	"fmt"
	"os"
	"testing"
)

// Main runs the tests of a package. It fails if any Quorate member has logged a panic, even if its test passed.
func Main(m *testing.M) {
	useS3Credentials()
	code := m.Run()
	for _, line := range Panics() {
		fmt.Printf("panic of a member: %.4000s\n", line)
		code = 1
	}
	os.Exit(code)
}
