package examples

import (
	"context"
	"errors"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var errNotListed = errors.New("a live instance is not listed")

// The addresses are only text. Nothing connects to them.
const subjectAddress = "subject.invalid:80"

type discoveryJob struct {
	*stage
	prefix                  string
	instance, caller, other *program
	others                  int // how many other instances there have been
	registrations           int // how often the subject had registered before its isolation
}

func newDiscoveryJob(s *stage) job {
	return &discoveryJob{stage: s, prefix: "/examples/services/" + s.language.name + "/"}
}

func (j *discoveryJob) otherAddress() string { return fmt.Sprintf("other-%d.invalid:80", j.others) }

func (j *discoveryJob) start() error {
	j.instance = daemon(j.subject("register", j.language.name, subjectAddress))
	j.caller = daemon(j.subject("call", j.language.name))
	j.other = daemon(j.rival("register", j.language.name, j.otherAddress()))
	return nil
}

func (j *discoveryJob) listed() error {
	j.sync()
	if err := j.until("the subject is listed and says so", func() bool {
		return string(j.history.get(j.prefix+subjectAddress).GetValue()) == subjectAddress &&
			len(j.instance.stdout.after("registered")) > j.registrations
	}); err != nil {
		return fmt.Errorf("%w: %w", errNotListed, err)
	}
	return nil
}

func (j *discoveryJob) progress() error {
	if err := j.listed(); err != nil {
		return err
	}
	before := len(j.caller.stdout.all())
	err := j.until("new calls alternate between the two live instances", func() bool {
		calls, a, b := j.caller.stdout.after("call"), subjectAddress, j.otherAddress()
		return len(calls) >= before+4 && (slices.Equal(calls[len(calls)-4:], []string{a, b, a, b}) ||
			slices.Equal(calls[len(calls)-4:], []string{b, a, b, a}))
	})
	if err != nil && j.history.get(j.prefix+subjectAddress) == nil {
		return fmt.Errorf("%w: %w", errNotListed, err)
	}
	return err
}

// isolate also replaces the other instance, which the caller does not see.
func (j *discoveryJob) isolate(revoke bool) error {
	if err := j.progress(); err != nil {
		return err
	}
	j.registrations = len(j.instance.stdout.after("registered"))
	j.door.sever()
	if revoke {
		j.revokeUnder(j.prefix + subjectAddress)
	}
	if err := j.terminate(j.other); err != nil {
		return err
	}
	j.others++
	j.other = daemon(j.rival("register", j.language.name, j.otherAddress()))
	return j.until("only the new instance is listed", func() bool {
		live := j.history.live(j.prefix)
		return len(live) == 1 && string(live[0].Value) == j.otherAddress()
	})
}

// rejoin also deletes the new registration, which leaves its lease alive.
func (j *discoveryJob) rejoin() error {
	j.door.open()
	if j.expected != nil {
		// No state shows that a program will never register again, and the naive one need not cost the whole timeout.
		var cancel context.CancelFunc
		j.ctx, cancel = context.WithTimeout(j.ctx, leaseTTL)
		defer cancel()
	}
	if err := j.progress(); err != nil {
		return err
	}
	j.do(clientv3.OpDelete(j.prefix + subjectAddress))
	if err := j.listed(); err != nil {
		return fmt.Errorf("after the deletion of its key: %w", err)
	}
	return nil
}

func (j *discoveryJob) check() error {
	calls := j.printed("call")
	j.sync()
	known := map[string]bool{}
	for _, event := range j.history.under(j.prefix) {
		if event.IsCreate() && event.Kv.Lease == 0 {
			return fmt.Errorf("%s is registered without a lease", event.Kv.Key)
		}
		known[string(event.Kv.Key)] = true
	}
	for _, address := range calls {
		if !known[j.prefix+address] {
			return fmt.Errorf("%q was called, but never registered", address)
		}
	}
	return nil
}
