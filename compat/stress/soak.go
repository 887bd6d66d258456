package stress

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"quorate/compat/harness"
)

const (
	soakSamples    = 600
	fullSoak       = 2 * time.Hour
	deliberateLeak = 10 // MiB an hour
	// A shorter soak is still filling its caches and its log at the end.
	levelingMin = 30 * time.Minute
	// Without regular compactions the history would grow by design.
	soakCompactionInterval = time.Minute
	mebibyte               = 1 << 20
)

// A gauge is a resource of a member that must level off.
type gauge struct {
	name, unit string
	slack      float64 // the growth from the middle third of a soak to the last one that counts as noise
	quantile   float64 // selects the sample that stands for a third of the soak
	read       func(*harness.Member) (float64, error)
}

var gauges = []gauge{
	// In a soak of two hours the thirds are 40 minutes apart, so this admits 6 MiB an hour.
	// Bursts raise the memory for about half of the time, whereas a leak also raises the low samples.
	{"memory", "MiB", 4, 0.25, func(m *harness.Member) (float64, error) {
		resident, _, err := m.Memory()
		return float64(resident), err
	}},
	{"descriptors", "open", 4, 0.5, countProcessEntries("fd")},
	{"threads", "running", 4, 0.5, countProcessEntries("task")},
	// The history between two compactions takes about 24 MiB. The log grows by segments.
	{"database", "MiB", 24, 0.5, sumFileSizes("snap")},
	{"log", "MiB", 64, 0.5, sumFileSizes("wal")},
}

func countProcessEntries(directory string) func(*harness.Member) (float64, error) {
	return func(m *harness.Member) (float64, error) {
		entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/%s", m.Pid(), directory))
		return float64(len(entries)), err
	}
}

func sumFileSizes(directory string) func(*harness.Member) (float64, error) {
	return func(m *harness.Member) (size float64, err error) {
		entries, err := os.ReadDir(filepath.Join(m.Dir, "member", directory))
		for _, entry := range entries {
			var info fs.FileInfo
			if info, err = entry.Info(); err != nil {
				break
			}
			size += float64(info.Size()) / mebibyte
		}
		return size, err
	}
}

type sample struct {
	at    time.Duration
	value float64
}

// A series has the samples of one gauge on one member.
type series []sample

// quantile of the samples from one time up to another; false if there are none.
func (s series) quantile(share float64, from, to time.Duration) (float64, bool) {
	var values []float64
	for _, sample := range s {
		if from <= sample.at && sample.at < to {
			values = append(values, sample.value)
		}
	}
	if len(values) == 0 {
		return 0, false
	}
	slices.Sort(values)
	return values[int(share*float64(len(values)))], true
}

func (s series) withLeak(perHour float64) (leaking series) {
	for _, it := range s {
		leaking = append(leaking, sample{it.at, it.value + perHour*it.at.Hours()})
	}
	return leaking
}

// levelsOff compares the middle and the last third.
func (g gauge) levelsOff(s series, duration time.Duration) (middle, last float64, ok bool) {
	middle, hasMiddle := s.quantile(g.quantile, duration/3, 2*duration/3)
	last, hasLast := s.quantile(g.quantile, 2*duration/3, duration)
	return middle, last, hasMiddle && hasLast && last <= middle+g.slack
}

// Soak plays drawn episodes on one Quorate cluster, with all settings on, for the given duration. It
// writes a plot of each gauge into a directory.
func Soak(t *testing.T, seed int64, duration time.Duration, plots string) {
	all := settings{tokens: "simple", tls: true, memoryLimit: true, proxy: true, shortLog: true, guards: true, bulk: true,
		backup: true}
	// With fewer retained segments the log reaches its final size early.
	r := startRun(t, deploy(t, harness.Ours, all, "--max-wals=2", "--max-snapshots=2"))
	r.neverRestarted = r.Members[0]
	r.createBulk(t)
	r.awaitService("the start")
	ctx, cancel := context.WithTimeout(r.ctx, duration)
	defer cancel()
	served := r.startBulkClients(ctx)
	var samples [][]series
	r.background.Go(func() { samples = r.sampleGauges(ctx, duration/soakSamples) })
	r.background.Go(func() {
		for sleep(ctx, soakCompactionInterval) {
			_ = retry(ctx, func(ctx context.Context) error { return r.compact(ctx) })
		}
	})
	for random := rand.New(rand.NewSource(seed)); ctx.Err() == nil && !r.isBroken(); {
		e := append(drawEpisode(random, defaultSize, nil), drawStoreFault(random))
		r.play(e)
		t.Logf("episode %d, until %s: %s", len(r.tallies), r.now().Round(time.Second), e)
	}
	cancel()
	r.finish()
	r.report(t)
	if r.isBroken() {
		t.Fatalf("the soak ended early, after %d episodes", len(r.tallies))
	}
	r.reportTotals(t, duration)
	rate := float64(served.Load()) / duration.Seconds()
	t.Logf("evidence: %.0f operations a second on %d MB of values", rate, bulkKeys*bulkValueBytes/1_000_000)
	r.reportGauges(t, samples, duration, plots)
	if duration < fullSoak {
		return
	}
	if rate < bulkRateMin {
		t.Errorf("the load was below %d operations a second", bulkRateMin)
	}
	// The real samples may be so noisy, or fall so much, that they would hide a leak.
	if _, _, ok := gauges[0].levelsOff(samples[0][0].withLeak(deliberateLeak), duration); ok {
		t.Errorf("a leak of %d MiB an hour would have passed this run", deliberateLeak)
	}
}

// sampleGauges returns a series for each gauge and member when ctx ends.
func (r *run) sampleGauges(ctx context.Context, interval time.Duration) [][]series {
	samples := make([][]series, len(gauges))
	for i := range samples {
		samples[i] = make([]series, len(r.Members))
	}
	for start := time.Now(); sleep(ctx, interval); {
		for i, g := range gauges {
			for j, m := range r.Members {
				// Reading fails while a member is down or removes a file.
				if value, err := g.read(m); err == nil && m.Running() {
					samples[i][j] = append(samples[i][j], sample{time.Since(start), value})
				}
			}
		}
	}
	return samples
}

func (r *run) reportTotals(t *testing.T, duration time.Duration) {
	var terms, slowest float64
	for _, tally := range r.tallies {
		terms, slowest = terms+tally.value(elections), max(slowest, tally.value(recovery))
	}
	t.Logf("evidence: %s, %d episodes, %.0f elections, %d operations in the history; "+
		"at most %.1f %s", duration, len(r.tallies), terms, len(r.history.operations), slowest, recovery)
}

func (r *run) reportGauges(t *testing.T, samples [][]series, duration time.Duration, plots string) {
	must(t, os.MkdirAll(plots, 0o755))
	if duration < levelingMin {
		t.Logf("growth is reported but not judged, because the soak is shorter than %s", levelingMin)
	}
	for i, g := range gauges {
		text := fmt.Sprintf("%s (%s) in the middle and the last third:", g.name, g.unit)
		for j, m := range r.Members {
			middle, last, ok := g.levelsOff(samples[i][j], duration)
			text += fmt.Sprintf(" %s %.1f and %.1f;", m.Name, middle, last)
			// The memory of the other members depends on how recently they have started.
			isJudged := g.name != "memory" || m == r.neverRestarted
			if !ok && isJudged && duration >= levelingMin {
				t.Errorf("%s of %s did not level off: %.1f, then %.1f %s", g.name, m.Name, middle, last, g.unit)
			}
		}
		t.Logf("evidence: %s", text[:len(text)-1])
		path := filepath.Join(plots, g.name+".svg")
		must(t, os.WriteFile(path, []byte(plot(g, samples[i], duration)), 0o644))
	}
}
