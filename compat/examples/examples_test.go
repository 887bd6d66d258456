// Package examples tests the programs in the repository's examples/ directory.
package examples

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

func TestMain(m *testing.M) { harness.Main(m) }

// A job drives the programs of one job in one language, which is its subject. The subject connects through a door. Its
// rivals are the Go examples, which connect directly.
type job interface {
	start() error
	// progress makes the subject do its job once more.
	progress() error
	// isolate shuts the door at the worst moment, and waits until the others have moved on. The subject's lease is
	// revoked at once, or else expires.
	isolate(revoke bool) error
	// rejoin opens the door, and waits until the subject has dealt with what it missed.
	rejoin() error
	// check judges the history of the store and the output of the programs so far.
	check() error
}

var jobs = []struct {
	name string
	new  func(*stage) job
	// naiveFault is the reason for which the job's program in testdata/naive must be rejected.
	naiveFault error
}{
	{"lock", newLockJob, errNotHolder},
	{"leader", newLeaderJob, errNotHolder},
	{"config", newConfigJob, errMissedSilently},
	{"discovery", newDiscoveryJob, errNotListed},
	{"queue", newQueueJob, errElementLost},
}

// TestExamplesSurviveFaults runs all jobs in all languages on one cluster, with TLS, a user and short-lived JWTs.
// COMPAT_LANGUAGES selects languages, and COMPAT_MIX the members. It does not run beside other tests, because a starved
// JVM cannot connect and work within the TTL of its lease.
func TestExamplesSurviveFaults(t *testing.T) {
	languages := buildLanguages(t)
	for _, mix := range mixes() {
		t.Run(mix, func(t *testing.T) { play(t, newWorld(t, mix), languages) })
	}
}

func play(t *testing.T, w *world, languages []language) {
	var all stages
	for _, l := range languages {
		for _, j := range jobs {
			s := newStage(w, l, j.name)
			s.job = j.new(s)
			if l.name == naive {
				s.expected = j.naiveFault
			}
			all = append(all, s)
		}
	}
	defer all.finish(t)
	c, step := w.cluster, all.progressThrough

	// Starting a program costs more CPU time than running it, so the languages start in turn.
	crashed := crashStages(w, languages)
	defer crashed.finish(t)
	for some := range slices.Chunk(crashed, len(crashes)) {
		some.each("SIGKILL in "+some[0].language.name, (*stage).crash)
	}
	offline := offlineStages(w, languages)
	defer offline.finish(t)
	offline.each("SIGTERM without a member", (*stage).terminateOffline)
	for some := range slices.Chunk(all, len(jobs)) {
		some.each("start of "+some[0].language.name, func(s *stage) error {
			if err := s.job.start(); err != nil {
				return err
			}
			return s.job.progress()
		})
	}
	crashed.each("after SIGKILL", (*stage).outlastCrash)
	for range harness.Scaled(t, "rounds", 1, 3) {
		// The subjects do not know of the loss yet, so only their fences protect the data.
		all.each("revoked leases", func(s *stage) error {
			if err := s.job.isolate(true); err != nil {
				return err
			}
			return s.job.rejoin()
		})
		all.each("cut", func(s *stage) error { return s.job.isolate(false) })
		w.compact()
		all.each("end of the cut", func(s *stage) error { return s.job.rejoin() })
		all.each("after the cut", func(s *stage) error { return s.job.progress() })

		killed := w.leader()
		step("killed member", killed.Kill)
		step("rolling restart", func() {
			c.Start(killed)
			for _, m := range append(c.Others(killed), killed) {
				w.avoid(m)
				harness.MustStop(t, m)
				c.Start(m)
			}
		})

		frozen := w.leader()
		freeze := func() {
			fixture.SignalMember(t, frozen, syscall.SIGSTOP)
			w.outlastLease()
		}
		thaw := func() { fixture.SignalMember(t, frozen, syscall.SIGCONT) }
		if harness.Full() {
			// gRPC needs more than ten seconds to give up a silent connection.
			step("frozen member", freeze)
			step("thawed member", thaw)
		} else {
			step("frozen member", func() { freeze(); thaw() })
		}

		step("expired token", w.outlastToken)
	}
	if harness.Full() {
		before := w.history.revision()
		step("expired token alone", w.outlastToken)
		all.expectLeasesKept(t, before)
	}
	all.each("SIGTERM", (*stage).terminateAll)
	if harness.Full() {
		idle := idleStages(w, languages)
		defer idle.finish(t)
		idle.each("SIGTERM with an expired token", (*stage).terminateWithExpiredToken)
	}
	w.sync()
	for _, kv := range w.history.live("/examples/") {
		// On a busy machine, a program may give up waiting for the revocation.
		if kv.Lease != 0 {
			harness.Timing(t).Errorf("the lease of %s was not revoked at SIGTERM", kv.Key)
		}
	}
}

type stages []*stage

// each runs a step of all jobs that have not failed, concurrently, and then checks them.
func (all stages) each(name string, step func(*stage) error) {
	var wg sync.WaitGroup
	begun := time.Now()
	for _, s := range all {
		if s.failure != nil {
			continue
		}
		wg.Go(func() {
			var cancel context.CancelFunc
			s.ctx, cancel = context.WithTimeout(s.t.Context(), stepMax)
			defer cancel()
			err := step(s)
			if err == nil {
				err = s.check()
			}
			if err != nil {
				s.failure = fmt.Errorf("%s: %w", name, err)
				s.killAll()
				s.report()
			}
		})
	}
	wg.Wait()
	if len(all) > 0 {
		all[0].t.Logf("%s: %.1f s", name, time.Since(begun).Seconds())
	}
}

// progressThrough keeps all jobs busy during a fault. Each must then make progress that began after it.
func (all stages) progressThrough(name string, fault func()) {
	during, end := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		all.each(name, func(s *stage) error {
			for {
				isLast := during.Err() != nil
				if err := s.job.progress(); err != nil || isLast {
					return err
				}
				select {
				case <-during.Done():
				case <-time.After(s.language.rest):
				}
			}
		})
	})
	defer wg.Wait()
	defer end()
	fault()
}

// expectLeasesKept requires that no leader has changed since a revision. Only an idle machine can promise that.
func (all stages) expectLeasesKept(t *testing.T, since int64) {
	for _, s := range all {
		if j, ok := s.job.(*leaderJob); ok && s.failure == nil {
			for _, event := range s.history.under(j.contenders) {
				if event.Kv.ModRevision > since {
					harness.Timing(t).Errorf("%s lost its lease when its token expired\n%s", s.name, s.outputs())
					break
				}
			}
		}
	}
}

// report judges the failure of a job.
func (s *stage) report() {
	if s.expected != nil && errors.Is(s.failure, s.expected) {
		s.t.Logf("%s is rejected: %v", s.name, s.failure)
	} else {
		s.t.Errorf("%s: %v\n%s", s.name, s.failure, s.outputs())
	}
}

func (all stages) finish(t *testing.T) {
	for _, s := range all {
		s.killAll()
		if s.expected != nil && !errors.Is(s.failure, s.expected) {
			t.Errorf("%s was not rejected with %q", s.name, s.expected)
		}
	}
}
