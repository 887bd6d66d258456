//go:build soak

package performance

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

const (
	// A pod has 10 to 70 KB, 20 KB on average, and takes more in whole pages. Four of its five changes store it.
	podBytesMean     = 23_000
	changeBytesMean  = podBytesMean * 4 / 5
	largePodsPerNode = 150
	podsPrefix       = "/quorate-bench/kubernetes/pods/"
	benchClients     = 128

	// fileToUseMax bounds the largest file, relative to the most that was in use.
	fileToUseMax = 1.25
	// backlogMax is the longest wait of a write at a rate that is still sustained. An API server gives up after that time.
	backlogMax = time.Minute
	// podRate is the changes of pods a second on one member. Each halving doubles the time in which the history fills up.
	podRate    = 1500
	podRateMin = podRate / 4
)

// A podLoad is a real cluster's load, under which the database is half live pods and half history.
type podLoad struct {
	bytes int // of the database just before a compaction, without the events
	rate  int // changes of pods a second
}

func (l podLoad) nodes() int { return l.bytes / 2 / podBytesMean / largePodsPerNode }

// interval is the time between compactions. History is longest just before one, when it spans two intervals.
func (l podLoad) interval() time.Duration {
	return time.Duration(l.bytes/2/(l.rate*changeBytesMean/1000)/2) * time.Millisecond
}

func largeFlags(s server) []string {
	if s.kind == harness.Real {
		return []string{quiet, ampleQuota}
	}
	return []string{quiet, ampleQuota, "--memory-limit=2GiB"}
}

// send sends the load to c.members, and meanwhile calls observe with the status of the first of them. If observe gives up,
// there are no figures.
func (l podLoad) send(c *cluster, duration time.Duration, observe func(*pb.StatusResponse) (goesOn bool)) []figure {
	var inUse, file int64
	peaks := map[time.Time]float64{}
	rows, failed := c.benchKubernetes(func() bool {
		peaks[time.Now()] = c.peakMiB()
		status, err := c.members[0].Status()
		inUse, file = max(inUse, status.GetDbSizeInUse()), max(file, status.GetDbSize())
		return err != nil || observe(status)
	}, fmt.Sprint("--nodes=", l.nodes()), fmt.Sprint("--pods-per-node=", largePodsPerNode), "--pod-size=10000", "--pod-size-max=70000",
		fmt.Sprint("--rate=", l.nodes()/10), fmt.Sprint("--pod-rate=", l.rate), "--events", fmt.Sprint("--clients=", benchClients),
		fmt.Sprint("--compaction-interval=", l.interval()), fmt.Sprint("--duration=", duration))
	if rows == nil {
		return nil
	}
	c.t.Logf("%+v", rows)
	if ratio := float64(file) / float64(inUse); c.members[0].Kind != harness.Real && (failed > 0 || ratio > fileToUseMax) {
		c.t.Errorf("%d requests have failed, and the file has grown to %.2f times the most that was in use", failed, ratio)
	}
	var peak float64
	for at, memory := range peaks {
		if rows["renewal"].includes(at) {
			peak = max(peak, memory)
		}
	}
	changes := rows["pod created"].Requests + rows["pod updated"].Requests + rows["pod deleted"].Requests
	return []figure{
		{"failed requests", float64(failed), unjudged},
		{"changes of pods a second", float64(changes) / rows["renewal"].Seconds, unjudged},
		{"compactions", float64(rows["compaction"].Requests), unjudged},
		{"slowest compaction, s", rows["compaction"].Latency.Slowest, unjudged},
		{"p99 of updates of pods, ms", rows["pod updated"].p99Millis(), unjudged},
		{"p99 of writes between compactions, ms", rows["write between"].p99Millis(), unjudged},
		{"p99 of writes during compactions, ms", rows["write during"].p99Millis(), unjudged},
		{"most in use, GB", float64(inUse) / 1e9, unjudged},
		{"largest file, GB", float64(file) / 1e9, unjudged},
		{"peak memory, MiB", peak, unjudged},
	}
}

// sustain sends the load to a new member. There are no figures if the member falls too far behind.
func (l podLoad) sustain(t *testing.T, s server, duration time.Duration) []figure {
	objects := int64(l.nodes() * (1 + largePodsPerNode))
	writeRate := time.Duration(l.nodes()/10 + 2*l.rate) // renewals, changes of pods, and their events
	began, longest := time.Now(), time.Duration(0)
	figures := l.send(launch(t, s, 1, 1, false, largeFlags(s)...), duration, func(status *pb.StatusResponse) bool {
		writes := time.Duration(status.Header.Revision - objects)
		if writes <= 0 {
			began = time.Now()
		} else if longest = max(longest, min(time.Since(began), duration)-writes*time.Second/writeRate); longest > backlogMax {
			t.Logf("evidence: at %d changes a second, %s is %v behind after %v, with %.1f GB in use",
				l.rate, s.name, backlogMax, time.Since(began).Round(time.Second), float64(status.DbSizeInUse)/1e9)
		}
		return longest <= backlogMax
	})
	if figures == nil {
		return nil
	}
	return append(figures, figure{"longest backlog, s", longest.Seconds(), unjudged})
}

// TestMeasureLargePods sends the load to one member. The size scales with the time, so a run has about ten compactions.
// While etcd falls behind, its rate is halved, down to podRateMin. Those runs last only until it has compacted the full
// history twice.
func TestMeasureLargePods(t *testing.T) {
	compareRounds(t, 1, []load{{"pods", func(t *testing.T, s server) (figures []figure) {
		l := podLoad{harness.Scaled(t, "database mb", 200, 30_000) * 1_000_000, podRate}
		duration := time.Duration(harness.Scaled(t, "seconds", 10, 3600)) * time.Second
		for t.Run(fmt.Sprint(l.rate), func(t *testing.T) { figures = l.sustain(t, s, duration) }) && figures == nil {
			if s.kind != harness.Real {
				t.Fatalf("%s does not sustain the load", s.name)
			}
			if l.rate /= 2; l.rate < podRateMin {
				t.Log("evidence: etcd sustains none of these rates")
				break
			}
			duration = 4 * l.interval()
		}
		return figures
	}}})
}

// TestMeasureLargePodsInACluster sends the load to three members. Once their databases are full, it saves a snapshot and
// replaces a member. Afterwards it restores three members from the snapshot.
func TestMeasureLargePodsInACluster(t *testing.T) {
	compareRounds(t, 1, []load{{"pods", largePodsInACluster}})
}

func largePodsInACluster(t *testing.T, s server) []figure {
	// The three members share one disk, so each gets a third of the rate of a single one.
	l := podLoad{harness.Scaled(t, "database mb", 200, 8_500) * 1_000_000, 500}
	c := launch(t, s, 3, 1, false, largeFlags(s)...)
	c.all.Bin, c.all.Env, c.all.Learns = s.binary, []string{"ETCD_VERIFY="}, hangTimeout
	c.all.MoveLeader(c.members[0])
	leaving := c.members[2]
	c.members = c.members[:2]
	file := filepath.Join(t.TempDir(), "snapshot.db")
	var chores []figure
	timed := func(row string, chore func()) {
		begun := time.Now()
		chore()
		chores = append(chores, figure{row, time.Since(begun).Seconds(), unjudged})
	}
	replace := func(row string) {
		c.all.Remove(leaving)
		c.must(os.RemoveAll(leaving.Dir))
		timed(row, func() {
			learner := c.all.Join(s.kind, true)
			c.awaitLeader(learner)
			c.all.Promote(learner)
		})
	}
	figures := l.send(c, 3*l.interval(), func(status *pb.StatusResponse) bool {
		if chores == nil && status.DbSizeInUse >= int64(l.bytes)*95/100 {
			timed("saving a snapshot, s", func() { expect.Succeeds(t)(c.members[1].Etcdctl("snapshot", "save", file)) })
			if s.kind != harness.Real {
				replace("new member, until it votes, s")
			}
		}
		return true
	})
	// Under this load, some members of etcd apply a removal a minute late, and a new member refuses to start with their list.
	if s.kind == harness.Real {
		for _, m := range c.all.Members {
			c.awaitLeader(m)
		}
		replace("new member after the load, until it votes, s")
	}
	revision := c.all.Settle()
	requireEqualHashes(t, c.all.Members, revision)
	for _, m := range c.all.Members {
		m.Kill()
		c.must(os.RemoveAll(m.Dir))
	}

	restored := harness.NewCluster(t, false, slices.Repeat([]harness.Kind{s.kind}, 3), largeFlags(s)...)
	timed("restore, until all members serve, s", func() {
		measure.Concurrently(t, 3, 3, func(i int) error {
			restored.Members[i-1].Bin = s.binary
			return fixture.RestoreAndServe(restored.Members[i-1], file, 1_000_000_000)
		})
	})
	for _, m := range restored.Members {
		// Each client may be between the deletion and the creation of a pod.
		if missing := l.nodes()*largePodsPerNode - int(fixture.CountKeys(restored.ClientOf(m), podsPrefix)); missing < 0 || missing > benchClients {
			t.Errorf("%s lacks %d pods after the restore", m.Name, missing)
		}
	}
	return append(append(figures, figure{"snapshot, GB", float64(expect.ResultOf(os.Stat(file))(t).Size()) / 1e9, unjudged}), chores...)
}

// awaitLeader waits until a member has the revision of the first member, which leads.
func (c *cluster) awaitLeader(m *harness.Member) {
	awaitRevision(c.t, m, func() int64 {
		if leader, err := c.members[0].Status(); err == nil {
			return leader.Header.Revision
		}
		return math.MaxInt64
	})
}

func requireEqualHashes(t *testing.T, members []*harness.Member, revision int64) {
	first := fixture.HashAt(t, members[0], revision)
	for _, m := range members[1:] {
		if own := fixture.HashAt(t, m, revision); own.Hash != first.Hash || own.CompactRevision != first.CompactRevision {
			t.Errorf("%s has %v, but %s has %v", m.Name, own, members[0].Name, first)
		}
	}
}
