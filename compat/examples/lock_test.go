package examples

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var errNotHolder = errors.New("a program wrote while it was not the holder")

// checkHolders requires that each write of a key ends with the create revision of the oldest contender at that moment.
// It returns the written values.
func checkHolders(h *history, contenders, key string) (values []string, err error) {
	live := keys{}
	for _, event := range h.under(contenders, key) {
		if string(event.Kv.Key) != key {
			live.apply(event)
			continue
		}
		var holder int64
		for _, kv := range live {
			if holder == 0 || kv.CreateRevision < holder {
				holder = kv.CreateRevision
			}
		}
		if !strings.HasSuffix(string(event.Kv.Value), fmt.Sprint(" ", holder)) {
			return nil, fmt.Errorf("%w: %q at revision %d, when the holder was %d",
				errNotHolder, event.Kv.Value, event.Kv.ModRevision, holder)
		}
		values = append(values, string(event.Kv.Value))
	}
	return values, nil
}

type lockJob struct {
	*stage
	contenders, counter string
	isolated            *program
}

func newLockJob(s *stage) job {
	return &lockJob{stage: s, contenders: "/examples/lock/" + s.language.name + "/", counter: "/examples/data/" + s.language.name}
}

func (j *lockJob) start() error { return nil }

// progress lets the subject and a rival wait for a lock that the test holds, so that they really contend.
func (j *lockJob) progress() error {
	return j.repeat("the subject increments the counter", func() (bool, error) {
		lease := j.grant(2 * stepMax)
		j.do(clientv3.OpPut(fmt.Sprintf("%s%x", j.contenders, lease), "", clientv3.WithLease(lease)))
		subject, rival := j.subject(j.language.name, "subject"), j.rival(j.language.name, "rival")
		if err := j.until("both programs wait for the lock", func() bool {
			return len(j.history.live(j.contenders)) >= 3 || subject.hasExited() || rival.hasExited()
		}); err != nil {
			return false, err
		}
		time.Sleep(300 * time.Millisecond) // a program that does not wait finishes its work in this time
		j.revoke(lease)
		if err := errors.Join(j.await(subject), j.await(rival)); err != nil {
			return false, err
		}
		return subject.err == nil, nil
	})
}

// isolate holds the door between the subject's "locked" and its write.
func (j *lockJob) isolate(revoke bool) error {
	return j.repeat("the subject is cut off before its write", func() (bool, error) {
		p := &program{title: j.language.name}
		p.stdout.onLine = func(line string) {
			if strings.HasPrefix(line, "locked ") {
				j.door.hold()
			}
		}
		j.isolated = j.run(p, j.language, j.door.addresses, []string{j.language.name, "subject"})
		if err := j.until("the subject has the lock", func() bool {
			return p.hasExited() || len(p.stdout.after("locked")) > 0
		}); err != nil || len(p.stdout.after("locked")) == 0 {
			return false, err
		}
		if revoke {
			j.revokeUnder(j.contenders)
		}
		if err := j.repeat("a rival takes over", func() (bool, error) {
			rival := j.rival(j.language.name, "rival")
			if err := j.await(rival); err != nil {
				return false, err
			}
			return rival.err == nil, nil
		}); err != nil {
			return false, err
		}
		j.sync()
		if slices.ContainsFunc(j.history.under(j.counter), func(event *clientv3.Event) bool {
			return strings.HasSuffix(string(event.Kv.Value), " "+p.stdout.after("locked")[0])
		}) {
			j.door.open() // the write was faster than the test
			return false, j.await(p)
		}
		return true, j.until("the subject gives up at its own deadline", func() bool {
			return revoke || len(p.stdout.after("lost")) > 0
		})
	})
}

func (j *lockJob) rejoin() error {
	j.door.open()
	p := j.isolated
	if err := j.await(p); err != nil {
		return err
	}
	if err := j.check(); err != nil {
		return err
	}
	if p.stdout.last() != "lost" || p.cmd.ProcessState.ExitCode() != 1 {
		return fmt.Errorf("after losing the lock, the subject ends with %q (%v)", p.stdout.last(), p.err)
	}
	return nil
}

func (j *lockJob) check() error {
	for _, p := range j.programs {
		if p.hasExited() && p.err == nil && len(p.stdout.after("wrote")) != 1 {
			return fmt.Errorf("%s succeeded without one write", p.title)
		}
	}
	reported := j.printed("wrote")
	j.sync()
	values, err := checkHolders(j.history, j.contenders, j.counter)
	if err != nil {
		return err
	}
	// A holder repeats its write if the answer was lost.
	values = slices.Compact(values)
	for i, value := range values {
		if !strings.HasPrefix(value, fmt.Sprint(i+1, " ")) {
			return fmt.Errorf("an increment is lost: write %d is %q", i+1, value)
		}
	}
	seen := map[int]bool{}
	for _, text := range reported {
		count, _ := strconv.Atoi(text)
		if count < 1 || count > len(values) || seen[count] {
			return fmt.Errorf("a program reports the count %q, which it did not write", text)
		}
		seen[count] = true
	}
	return nil
}
