//go:build soak

package performance

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

const (
	appDirectories = 50
	// appLastKey is written after all others, so that a reader knows when it has everything.
	appLastKey = "/app/written-last"
)

var appStart, appEnd = []byte("/app/"), []byte("/app0")

// trial is one subject of TestMeasureBreadth, for one server at one size.
type trial struct {
	*cluster
	server server
	size   int
	dir    string // the working directory of the tools
	record func(step string, millis float64)

	member *harness.Member
	conn   *grpc.ClientConn
	kv     pb.KVClient

	pids    []int         // the running processes that are measured
	toolCPU time.Duration // the CPU time of the tools that have exited
	lastCPU time.Duration // what settledCPU has read last
}

// start launches the member that the following steps measure.
func (r *trial) start(mutualTLS bool, flags ...string) {
	if r.member != nil {
		r.member.Kill()
	}
	r.cluster = launch(r.t, r.server, 1, 1, mutualTLS, append(flags, quiet)...)
	r.member = r.members[0]
	r.conn, r.pids = expect.ResultOf(r.member.Dial())(r.t), []int{r.member.Pid()}
	r.kv = pb.NewKVClient(r.conn)
}

// step records the CPU time of the measured processes and of the tools, including the background work that follows.
func (r *trial) step(name string, work func()) {
	before := r.settledCPU()
	work()
	r.record(name, (r.settledCPU()-before).Seconds()*1000)
}

// calls is a step of that many calls, from up to 64 clients.
func (r *trial) calls(name string, count int, call func(i int) error) {
	r.step(name, func() { r.each(64, count, call) })
}

// each spreads the numbers below count over the clients.
func (r *trial) each(clients, count int, call func(i int) error) {
	measure.Concurrently(r.t, clients, count, func(i int) error { return call(i - 1) })
	if r.t.Failed() {
		r.t.FailNow()
	}
}

// settledCPU returns the CPU time so far, once the processes have been nearly idle for longer than the interval of
// their database commits, or else after three seconds.
func (r *trial) settledCPU() time.Duration {
	for range 25 {
		previous := r.lastCPU
		r.lastCPU = r.toolCPU
		for _, pid := range r.pids {
			r.lastCPU += measure.ProcessCPUTime(r.t, pid)
		}
		if (r.lastCPU - previous).Abs() < 5*time.Millisecond {
			break
		}
		time.Sleep(120 * time.Millisecond)
	}
	return r.lastCPU
}

// errorOf drops the response of a call.
func errorOf(_ any, err error) error { return err }

// appPut returns the put of a key. Keys, values and revisions each have a different order.
func appPut(i int, lease int64) *pb.PutRequest {
	key := fmt.Appendf(nil, "/app/dir-%02d/key-%07d", i%appDirectories, i)
	return &pb.PutRequest{Key: key, Value: bytes.Repeat(fmt.Appendf(nil, "%08x", uint32(i)*2654435761), 32), Lease: lease}
}

func appKey(i int) []byte { return appPut(i, 0).Key }

func putOp(q *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: q}}
}

func (r *trial) put(i int) error { return errorOf(r.kv.Put(r.ctx, appPut(i, 0))) }

func (r *trial) get(i int) error { return errorOf(r.kv.Range(r.ctx, &pb.RangeRequest{Key: appKey(i)})) }

// fill writes that many keys and then appLastKey, and returns the revision.
func (r *trial) fill(keys int, lease int64) int64 {
	const batch = 100
	r.each(4, (keys+batch-1)/batch, func(first int) error {
		txn := &pb.TxnRequest{}
		for i := first * batch; i < min(keys, (first+1)*batch); i++ {
			txn.Success = append(txn.Success, putOp(appPut(i, lease)))
		}
		return errorOf(r.kv.Txn(r.ctx, txn))
	})
	return expect.ResultOf(r.kv.Put(r.ctx, &pb.PutRequest{Key: []byte(appLastKey)}))(r.t).Header.Revision
}

// command prepares a command line of the server's binary. For etcd, "ctl" and "utl" stand for etcdctl and etcdutl.
func (r *trial) command(line string) *exec.Cmd {
	program, words := cmp.Or(r.server.binary, fixture.BinaryOf(r.t, r.server.kind)), strings.Fields(line)
	if r.server.kind == harness.Real && slices.Contains([]string{"ctl", "utl"}, words[0]) {
		program, words = program+words[0], words[1:]
	}
	cmd := exec.CommandContext(r.ctx, program, words...)
	cmd.Env = append(harness.CleanEnv(), "ETCDCTL_ENDPOINTS="+r.member.Endpoint(), "ETCDCTL_COMMAND_TIMEOUT=5m")
	cmd.Dir, cmd.Stderr = r.dir, new(strings.Builder)
	return cmd
}

// tool runs a command line, and returns its output.
func (r *trial) tool(line string) string {
	cmd := r.command(line)
	output, err := cmd.Output()
	if err != nil {
		r.t.Fatalf("%s: %v\n%s", line, err, cmd.Stderr)
	}
	r.toolCPU += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return string(output)
}

// toolUntil runs a command line, and kills it as soon as it has printed a line that contains the text.
func (r *trial) toolUntil(line, text string) {
	cmd := r.command(line)
	output := bufio.NewReader(expect.ResultOf(cmd.StdoutPipe())(r.t))
	r.must(cmd.Start())
	var printed string
	var err error
	for err == nil && !strings.Contains(printed, text) {
		printed, err = output.ReadString('\n')
	}
	_ = cmd.Process.Kill()
	if end := cmd.Wait(); err != nil {
		r.t.Fatalf("%s has not printed %q: %v\n%s", line, text, end, cmd.Stderr)
	}
	r.toolCPU += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}

// tools makes a step of each command line, named after the line.
func (r *trial) tools(lines ...string) {
	for _, line := range lines {
		r.step(line, func() { r.tool(line) })
	}
}

// offers reports whether the help of a Quorate command lists a subcommand or a flag. Only the last release may lack it.
func (r *trial) offers(command, word string) bool {
	if r.server.binary == "" {
		return r.server.kind == harness.Ours
	}
	return strings.Contains(r.tool(command+" --help"), "  "+word+" ")
}
