package harness

import (
	"fmt"
	"log"
	"os"
	"testing"
)

// Main runs the tests of a package. It fails if any Quorate member has logged a panic, even if its test passed.
func Main(m *testing.M) {
	useS3Credentials()
	removeVolume, err := useFileSystem()
	if err != nil {
		log.Fatal(err)
	}
	code := m.Run()
	for _, line := range Panics() {
		fmt.Printf("panic of a member: %.4000s\n", line)
		code = 1
	}
	if err := removeVolume(); err != nil {
		log.Fatal(err)
	}
	os.Exit(code)
}
