package cost

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

// waitMax bounds every wait. Only a failure reaches it.
const waitMax = 5 * time.Minute

// Valgrind makes one "event check" for each block of machine code that any thread executes.
var executedBlocks = regexp.MustCompile(`scheduler: ([\d,]+) event checks`)

// counter reads the work of a member that runs under valgrind. Asking through vgdb would cost more than most requests,
// and would disturb the member. So vgdb is only used to find valgrind's own counter in the memory of the process.
type counter struct {
	t       *testing.T
	process string // the directory in /proc
	memory  *os.File
	address int64
	last    int
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// launchCounted starts a member under valgrind.
func launchCounted(t *testing.T, flags ...string) (*harness.Member, *counter) {
	harness.Need(t, "valgrind")
	tools, err := harness.LoadTools()
	check(t, err)
	// A process cannot raise its limit of descriptors under valgrind. Go passes its own on only after an explicit call.
	var descriptors syscall.Rlimit
	check(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &descriptors))
	check(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &descriptors))
	pipes := "--vgdb-prefix=" + filepath.Join(t.TempDir(), "vgdb")
	m := harness.Prepare(t, harness.Ours, flags...)
	// Without unrolling, each iteration of a loop is at least one block.
	m.Flags = append([]string{"--tool=none", "--vex-iropt-unroll-thresh=0", "--vgdb-poll=0", pipes, tools.Ours}, m.Args()...)
	m.Bin, m.Bare = "valgrind", true
	// A string instruction counts one block per byte, so a single realloc could outweigh a request.
	m.Env = append(m.Env, "GLIBC_TUNABLES=glibc.cpu.x86_rep_movsb_threshold=0x40000000:glibc.cpu.x86_rep_stosb_threshold=0x40000000")
	check(t, m.Spawn())
	check(t, m.WaitReady(waitMax))

	c := &counter{t: t, process: fmt.Sprint("/proc/", m.Pid())}
	c.memory, err = os.Open(c.process + "/mem")
	check(t, err)
	t.Cleanup(func() { _ = c.memory.Close() })
	c.locate(pipes, "--cmd-time-out=60", fmt.Sprint("--pid=", m.Pid()), "v.info", "stats")
	return m, c
}

// locate finds the one variable of valgrind that agrees with all reports of vgdb.
func (c *counter) locate(args ...string) {
	found := c.candidates(exec.Command("vgdb", args...))
	for deadline := time.Now().Add(time.Minute); len(found) > 1 && time.Now().Before(deadline); {
		again := c.candidates(exec.Command("vgdb", args...))
		found = slices.DeleteFunc(found, func(address int64) bool { return !slices.Contains(again, address) })
	}
	if len(found) != 1 {
		c.t.Fatalf("expected one variable of valgrind that counts event checks, but found %#x", found)
	}
	c.address = found[0]
}

// candidates returns the addresses of the variables that may have had the reported count during the report.
func (c *counter) candidates(report *exec.Cmd) (found []int64) {
	tool, err := elf.Open(c.process + "/exe")
	check(c.t, err)
	defer tool.Close()
	variables := tool.Section(".bss")
	before := c.words(int64(variables.Addr), variables.Size/8)
	output, err := report.CombinedOutput()
	after := c.words(int64(variables.Addr), variables.Size/8)
	match := executedBlocks.FindSubmatch(output)
	if match == nil {
		c.t.Fatalf("vgdb reports no event checks: %v\n%s", err, output)
	}
	blocks, err := strconv.ParseInt(strings.ReplaceAll(string(match[1]), ",", ""), 10, 64)
	check(c.t, err)
	for i := range before {
		if 0 < before[i] && before[i] <= blocks && blocks <= after[i] {
			found = append(found, int64(variables.Addr)+8*int64(i))
		}
	}
	return found
}

func (c *counter) words(address int64, count uint64) []int64 {
	words := make([]int64, count)
	check(c.t, binary.Read(io.NewSectionReader(c.memory, address, 8*int64(count)), binary.NativeEndian, words))
	return words
}

func (c *counter) blocks() int { return int(c.words(c.address, 1)[0]) }

// read returns the number of blocks that the member has executed. It first waits for the work that follows a response,
// such as the commit of the database.
func (c *counter) read() int {
	for deadline := time.Now().Add(waitMax); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		// Work that passes from one thread to another during isIdle changes the count.
		if blocks := c.blocks(); blocks == c.last || c.isIdle() && c.blocks() == blocks {
			c.last = blocks
			return blocks
		}
	}
	c.t.Fatal("the member keeps working without a request")
	return 0
}

// awaitMoreThan waits until the member has begun to work. An action that gets no response may end before that.
func (c *counter) awaitMoreThan(blocks int) {
	expect.Retry(c.t, waitMax, time.Millisecond, "the member works", func() error {
		if c.blocks() <= blocks {
			return fmt.Errorf("the counter is still at %d", blocks)
		}
		return nil
	})
}

// isIdle reports whether all threads of the member sleep.
func (c *counter) isIdle() bool {
	directory := c.process + "/task"
	threads, err := os.ReadDir(directory)
	check(c.t, err)
	for _, thread := range threads {
		state, err := os.ReadFile(filepath.Join(directory, thread.Name(), "stat"))
		if err == nil && !bytes.Contains(state, []byte(") S ")) {
			return false
		}
	}
	return true
}
