package transport

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// TestHardFileLimitBoundsClients checks that the hard limit on open files, not the soft limit, bounds the number of
// clients.
func TestHardFileLimitBoundsClients(t *testing.T) {
	harness.Parallel(t)
	const soft, hard, clients = 200, 2000, 400
	out := fixture.Both(func(kind harness.Kind) string {
		m := harness.Prepare(t, kind)
		fixture.RunAfter(t, m, fmt.Sprintf("ulimit -Sn %d; ulimit -Hn %d", soft, hard))
		harness.MustStart(t, m)
		var group sync.WaitGroup
		var mu sync.Mutex
		answers := map[string]int{}
		for range clients {
			conn, err := m.Dial()
			if err != nil {
				return err.Error()
			}
			group.Go(func() {
				_, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("a")})
				mu.Lock()
				defer mu.Unlock()
				answers[harness.Error(err)]++
			})
		}
		group.Wait()
		p, err := http.Get(m.ClientURL() + "/debug/vars")
		if err != nil {
			return err.Error()
		}
		defer p.Body.Close()
		var vars struct {
			Limit int `json:"file_descriptor_limit"`
		}
		if err := json.NewDecoder(p.Body).Decode(&vars); err != nil {
			return err.Error()
		}
		samples := observe.Scrape(m)
		if kind == harness.Real && vars.Limit == hard-1 {
			vars.Limit = hard // Go's runtime sets the limit to one less than the hard limit
			samples["process_max_fds"]++
			samples["os_fd_limit"]++
		}
		return fmt.Sprintf("%v; limit %d, %v, %v", answers, vars.Limit, samples["process_max_fds"], samples["os_fd_limit"])
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] {
		t.Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
	}
}

// TestClientsLeaveDescriptorsForFiles checks that a member that already holds many file descriptors accepts fewer
// clients, so that it can still open files.
func TestClientsLeaveDescriptorsForFiles(t *testing.T) {
	harness.Parallel(t)
	const limit, inherited, reserved = 600, 250, 150
	m := fixture.LaunchAfter(t, fmt.Sprintf("ulimit -n %d; for _ in {1..%d}; do exec {fd}</dev/null; done", limit, inherited),
		"--snapshot-count=20")
	kv := apicase.NewCaller(t, m).KV
	put := func() {
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("a")}); err != nil {
			t.Fatal(err)
		}
	}
	open := func() int {
		files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", m.Pid()))
		if err != nil {
			t.Fatal(err)
		}
		return len(files)
	}
	put()
	for range limit - reserved {
		conn, err := net.Dial("tcp", m.Endpoint())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	for until := time.Now().Add(time.Minute); open() < limit-reserved-10; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(until) {
			t.Fatalf("the member accepts no more connections with %d open descriptors", open())
		}
	}
	fixture.WaitLogged(t, m, "connection limit reached")
	fixture.WaitLogged(t, m, `"busiest-client":"127.`)
	fixture.WaitLogged(t, m, `"setting":"LimitNOFILE"`)
	// Each raft snapshot needs a descriptor.
	for range 100 {
		put()
	}
	if free := limit - open(); free < reserved-20 {
		t.Errorf("%d descriptors are left for other members and for files", free)
	}
}

// TestThreadPriorities checks that all threads have the niceness with which the process was started.
func TestThreadPriorities(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client := m.Client()
	defer client.Close()
	// These requests have run on the threads for passwords and for commits when they return.
	if _, err := client.UserAdd(t.Context(), "user", "password"); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Defragment(t.Context(), m.Endpoint()); err != nil {
		t.Fatal(err)
	}
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", m.Pid()))
	byNiceness := map[string][]string{}
	for _, path := range threads {
		// A thread may have exited meanwhile.
		if stat, err := os.ReadFile(path); err == nil {
			name, rest, _ := strings.Cut(string(stat), ") ")
			niceness := strings.Fields(rest)[16]
			byNiceness[niceness] = append(byNiceness[niceness], name)
		}
	}
	if len(byNiceness) != 1 {
		t.Errorf("threads by niceness: %v", byNiceness)
	}
}
