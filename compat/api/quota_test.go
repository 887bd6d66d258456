package api

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestSpaceQuotaMatchesEtcd exceeds the space quota of both products, and frees space with etcdctl as an operator
// would. At each step, both must accept and reject the same requests.
func TestSpaceQuotaMatchesEtcd(t *testing.T) {
	harness.Parallel(t)
	for _, one := range []struct {
		name string
		run  func(*quotaScenario)
	}{
		{"filled, freed, restarted", quotaFreed},
		{"restarted while it is full", quotaRestarted},
		{"of thirteen pages", quotaSmall},
	} {
		t.Run(one.name, func(t *testing.T) {
			out := fixture.Both(func(kind harness.Kind) string {
				s := &quotaScenario{t: t, kind: kind}
				s.tell(one.run)
				return strings.Join(s.said, "\n")
			})
			if out[0] != out[1] {
				t.Error(expect.SideBySide(out[0], out[1]))
			}
			if !strings.Contains(out[0], "database space exceeded") || !strings.Contains(out[0], "\nOK") {
				t.Errorf("nothing was refused, or nothing accepted:\n%s", out[0])
			}
		})
	}
}

// quotaScenario runs a quota scenario on one product, and records the transcript.
type quotaScenario struct {
	t      *testing.T
	kind   harness.Kind
	m      *harness.Member
	client *clientv3.Client
	said   []string
}

// clientLog matches the log lines of etcdctl's client library, which contain memory addresses.
var clientLog = regexp.MustCompile(`(?m)^\{.*\n`)

var figures = regexp.MustCompile(`\b[0-9a-f]*[0-9][0-9a-f.]*(ms|µs|s)?\b`)

func (s *quotaScenario) log(format string, args ...any) {
	s.said = append(s.said, fmt.Sprintf(format, args...))
}

// quotaAbort is the panic value that aborts a scenario.
type quotaAbort struct{ error }

func (s *quotaScenario) tell(story func(*quotaScenario)) {
	defer func() {
		switch reason := recover().(type) {
		case nil:
		case quotaAbort:
			s.t.Errorf("%s: %v\nso far:\n%s", s.kind, reason, strings.Join(s.said, "\n"))
		default:
			panic(reason)
		}
	}()
	story(s)
}

func (s *quotaScenario) must(err error) {
	if err != nil {
		panic(quotaAbort{err})
	}
}

func (s *quotaScenario) start(quota int) {
	flags := []string{fmt.Sprintf("--quota-backend-bytes=%d", quota)}
	if s.kind == harness.Ours && !fixture.RealTwice() {
		flags = append(flags, "--auto-disarm-nospace=false")
	}
	s.m = harness.Launch(s.t, s.kind, flags...)
	s.client = s.m.Client()
	s.t.Cleanup(func() { s.client.Close() })
}

func (s *quotaScenario) restart() {
	s.must(s.m.Stop())
	s.must(s.m.Start())
	s.log("restarted")
}

// ctl runs etcdctl, and records its output without the numbers that differ between servers.
func (s *quotaScenario) ctl(args ...string) {
	out, err := s.m.Etcdctl(args...)
	out = clientLog.ReplaceAllString(out, "")
	s.log("$ %s\n%s%v", figures.ReplaceAllString(strings.Join(args, " "), "N"),
		figures.ReplaceAllString(out, "N"), err == nil)
}

// fill overwrites a few keys until a write is rejected.
func (s *quotaScenario) fill(size int) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for i := 0; ; i++ {
		_, err := s.client.Put(ctx, fmt.Sprint("fill", i%3), strings.Repeat("x", size))
		if err != nil {
			s.log("filled: %s", harness.Error(err))
			return
		}
	}
}

func (s *quotaScenario) status() (size, used int64) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	status, err := s.client.Status(ctx, s.m.Endpoint())
	s.must(err)
	return status.DbSize, status.DbSizeInUse
}

// free compacts all history, defragments, and disarms the alarm.
func (s *quotaScenario) free() {
	out, err := s.m.Etcdctl("endpoint", "status", "--write-out=json")
	s.must(err)
	var status []struct {
		Status struct{ Header struct{ Revision int64 } }
	}
	s.must(json.Unmarshal([]byte(out), &status))
	s.ctl("compact", "--physical", fmt.Sprint(status[0].Status.Header.Revision))
	s.ctl("defrag")
	s.ctl("alarm", "disarm")
	s.ctl("alarm", "list")
}

func quotaFreed(s *quotaScenario) {
	const quota = 16 << 20
	s.start(quota)
	s.fill(100_000)
	s.ctl("alarm", "list")
	s.ctl("put", "small", "x")
	s.ctl("get", "small")
	s.ctl("endpoint", "health")
	s.ctl("del", "fill2")
	s.free()
	s.ctl("put", "small", "y")
	s.ctl("endpoint", "health")
	size, used := s.status()
	file, err := os.Stat(harness.DBFile(s.m.Dir))
	s.must(err)
	s.log("less than a sixteenth of the quota: size %v, in use %v", size < quota/16, used < quota/16)
	if s.kind == harness.Ours && !fixture.RealTwice() && file.Size() > quota/16 { // etcd's file grows by at least 16 MiB
		s.must(fmt.Errorf("the file has %d bytes, of which %d are in use", file.Size(), used))
	}
	s.restart()
	s.ctl("put", "small", "z")
	s.fill(100_000)
	s.free()
	s.ctl("put", "small", "again")
	s.restart()
	s.ctl("put", "small", "for good")
	s.must(s.m.Stop())
	s.must(harness.CheckDir(s.m.Dir))
}

func quotaRestarted(s *quotaScenario) {
	s.start(4 << 20)
	s.fill(50_000)
	s.restart()
	s.ctl("alarm", "list")
	s.ctl("put", "small", "x")
	s.free()
	s.ctl("put", "small", "y")
}

// quotaSmall repeats the scenario of etcd's own alarm test, whose quota is barely larger than an empty database.
func quotaSmall(s *quotaScenario) {
	s.start(13 * 4096)
	s.ctl("put", "first", strings.Repeat("a", 64))
	s.fill(4096)
	s.ctl("alarm", "list")
	s.ctl("endpoint", "health")
	s.ctl("put", "third", "x")
	s.free()
	s.ctl("put", "fourth", strings.Repeat("a", 64))
	s.ctl("get", "first")
}
