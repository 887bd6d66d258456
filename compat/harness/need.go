package harness

import (
	_ "embed"
	"os"
	"os/exec"
	"strings"
	"testing"
)

//go:embed tools.txt
var installCommands string

// Need skips the test if one of the programs is missing, and names the command that installs it. CI and the proofs count
// every skipped test as a failure.
func Need(t testing.TB, programs ...string) {
	t.Helper()
	for _, program := range programs {
		_, rest, isListed := strings.Cut(installCommands, "\n"+program+" ")
		if !isListed {
			t.Fatalf("harness/tools.txt does not say how to install %s", program)
		}
		if _, err := exec.LookPath(program); err != nil {
			command, _, _ := strings.Cut(rest, "\n")
			t.Skipf("cannot run: missing tool: %s; install it with `%s`", program, command)
		}
	}
}

// NeedRoot skips the test unless it runs as root.
func NeedRoot(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("cannot run: namespaces and mounts need root")
	}
}
