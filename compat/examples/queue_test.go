package examples

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var errElementLost = errors.New("an element is lost")

const elementValue = `a "value" with $(text)`

type queueJob struct {
	*stage
	items, claims, done string
	elements            int
	isPutRepeated       bool
}

func newQueueJob(s *stage) job {
	prefix := "/examples/queue/" + s.language.name + "/"
	return &queueJob{stage: s, items: prefix + "items/", claims: prefix + "claims/", done: prefix + "done/"}
}

// nextID counts down, so that the order of the keys is not that of their age.
func (j *queueJob) nextID() string {
	j.elements++
	return fmt.Sprint("e", 99999-j.elements)
}

// add stores an element without a program.
func (j *queueJob) add() string {
	id := j.nextID()
	isNew := []clientv3.Cmp{clientv3.Compare(clientv3.Version(j.items+id), "=", 0), clientv3.Compare(clientv3.Version(j.done+id), "=", 0)}
	j.do(clientv3.OpTxn(isNew, []clientv3.Op{clientv3.OpPut(j.items+id, elementValue)}, nil))
	return id
}

func (j *queueJob) start() error {
	for range 3 {
		j.add()
	}
	daemon(j.subject("work", j.language.name))
	return nil
}

func (j *queueJob) put(id string) error {
	p := j.subject("put", j.language.name, id, elementValue)
	if err := j.await(p); err != nil {
		return err
	}
	if p.err != nil || p.stdout.last() != "stored" {
		return fmt.Errorf("%s ends with %q (%v)", p.title, p.stdout.last(), p.err)
	}
	j.sync()
	if len(j.history.under(j.items+id)) == 0 {
		return fmt.Errorf("%w: %s is reported as stored, but never was", errElementLost, id)
	}
	return nil
}

func (j *queueJob) drained() error {
	j.sync()
	return j.until("all elements are done", func() bool { return len(j.history.live(j.items)) == 0 })
}

func (j *queueJob) progress() error {
	id := j.nextID()
	if err := j.put(id); err != nil {
		return err
	}
	if err := j.drained(); err != nil || j.isPutRepeated {
		return err
	}
	j.isPutRepeated = true
	return j.put(id)
}

// isolate holds the door between the worker's claim and its result.
func (j *queueJob) isolate(revoke bool) error {
	var lag time.Duration
	return j.repeat("the worker is cut off with a claim", func() (bool, error) {
		// On a busy machine, the test needs longer to see the claim than the worker needs for its work.
		lag = (lag + 50*time.Millisecond) % (400 * time.Millisecond)
		j.door.lag.Store(int64(lag))
		id := j.add()
		if err := j.until("the worker claims an element", func() bool {
			return j.history.get(j.claims+id) != nil || j.history.get(j.done+id) != nil
		}); err != nil {
			return false, err
		}
		j.door.hold()
		j.door.lag.Store(0)
		if revoke {
			j.revokeUnder(j.claims)
		}
		rival := daemon(j.rival("work", j.language.name))
		if err := errors.Join(j.drained(), j.terminate(rival)); err != nil {
			return false, err
		}
		claims := slices.DeleteFunc(j.history.under(j.claims+id), func(e *clientv3.Event) bool { return !e.IsCreate() })
		if len(claims) < 2 {
			j.door.open() // the result was faster than the test
		}
		return len(claims) >= 2, nil
	})
}

// rejoin waits for another element, so that the worker is past its late result.
func (j *queueJob) rejoin() error {
	j.door.open()
	j.add()
	return j.drained()
}

func (j *queueJob) check() error {
	reported := j.printed("done")
	j.sync()
	live := keys{}
	var unclaimed []string // the elements that were never claimed, oldest first
	for _, events := range byRevision(j.history.under(j.items, j.claims, j.done)) {
		has := func(kind mvccpb.Event_EventType, key string) bool {
			return slices.ContainsFunc(events, func(e *clientv3.Event) bool { return e.Type == kind && string(e.Kv.Key) == key })
		}
		for _, event := range events {
			key, revision := string(event.Kv.Key), event.Kv.ModRevision
			at := strings.LastIndex(key, "/") + 1
			folder, id, isPut := key[:at], key[at:], event.Type == clientv3.EventTypePut
			switch {
			case folder == j.items && isPut:
				if live[key] != nil || live[j.done+id] != nil || string(event.Kv.Value) != elementValue {
					return fmt.Errorf("%s is stored again or wrongly at revision %d, as %q", id, revision, event.Kv.Value)
				}
				unclaimed = append(unclaimed, id)
			case folder == j.items && !has(clientv3.EventTypePut, j.done+id):
				return fmt.Errorf("%w: %s is neither waiting nor done at revision %d", errElementLost, id, revision)
			case folder == j.claims && isPut:
				if live[key] != nil && live[key].Lease != event.Kv.Lease || event.Kv.Lease == 0 {
					return fmt.Errorf("the claim of %s at revision %d replaces another, or has no lease", id, revision)
				}
				if slices.Index(unclaimed, id) > 0 {
					return fmt.Errorf("%s is claimed before the older %s", id, unclaimed[0])
				}
				unclaimed = slices.DeleteFunc(unclaimed, func(other string) bool { return other == id })
			case folder == j.done && !(has(clientv3.EventTypeDelete, j.items+id) && has(clientv3.EventTypeDelete, j.claims+id)):
				return fmt.Errorf("%s is done twice, or without a claim, at revision %d", id, revision)
			}
		}
		for _, event := range events {
			live.apply(event)
		}
	}
	for _, id := range reported {
		if live[j.done+id] == nil {
			return fmt.Errorf("%s is reported as done twice, or without a result", id)
		}
		delete(live, j.done+id)
	}
	return nil
}
