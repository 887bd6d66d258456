package etcdsuites

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"quorate/compat/harness"
)

// insideVariable tells this test binary that it is the first process of a new namespace.
const insideVariable = "COMPAT_INSIDE_SUITE"

// The robustness suite asks each of its members at one of these ports for its failpoints, and skips the test if nothing
// answers.
var failpointPorts = []string{"12381", "22381", "32381"}

// networkSetup has the arguments of ip for a new namespace, whose only interface is loopback. TestEtcdPeerLocalAddr needs a
// second address, which it learns from the route to a public one, without sending anything.
var networkSetup = []string{"link set lo up", "address add 192.0.2.1/32 dev lo", "route add 8.8.8.8 dev lo src 192.0.2.1"}

func TestMain(m *testing.M) {
	if os.Getenv(insideVariable) == "" {
		harness.Main(m)
	} else if err := runInside(os.Args[1], os.Args[2:]); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

// isolated returns a command that runs a program in a network of its own, because the suites use fixed ports. Any member
// that the program leaves behind ends with the PID namespace.
func isolated(ctx context.Context, program string, args ...string) (*exec.Cmd, error) {
	self, err := os.Executable()
	command := exec.CommandContext(ctx, "unshare", append([]string{
		"--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc", self, program}, args...)...)
	command.Env = append(harness.CleanEnv(), insideVariable+"=1", "PATH="+os.Getenv("PATH")+":/usr/sbin:/sbin")
	return command, err
}

func runInside(program string, args []string) error {
	for _, line := range networkSetup {
		if out, err := exec.Command("ip", strings.Fields(line)...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", line, err, out)
		}
	}
	for _, port := range failpointPorts {
		listener, err := net.Listen("tcp", "127.0.0.1:"+port)
		if err != nil {
			return err
		}
		go http.Serve(listener, http.HandlerFunc(noFailpoints))
	}
	command := exec.Command(program, args...)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	return command.Run()
}

// noFailpoints answers as gofail does in a program without failpoints: the list is empty, and none can be set.
func noFailpoints(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet || r.URL.Path != "/" {
		http.Error(w, "Quorate has no failpoints", http.StatusNotFound)
	}
}
