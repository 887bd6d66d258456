// Command prepare builds the programs that the tests would otherwise build on first use. CI runs it
// while earlier steps leave the CPU idle.
package main

import (
	"fmt"
	"os"

	"quorate/compat/harness"
)

func main() {
	if err := harness.BuildPrograms(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
