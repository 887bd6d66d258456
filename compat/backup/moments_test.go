package backup

import (
	"context"
	"fmt"
	"maps"
	"math/rand"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
)

// pastMoment is a moment of a history: the flags that select it, and the keys that the model had then.
type pastMoment struct {
	flags    []string
	keys     string
	revision int64
}

// modelledHistory writes random changes to a cluster and to a map.
type modelledHistory struct {
	t                  *testing.T
	c                  *harness.Cluster
	client             *clientv3.Client
	random             *rand.Rand
	keys               keyValues
	steps              int64
	byRevision, byTime []pastMoment
}

// revision is the cluster's revision, because each step makes exactly one.
func (h *modelledHistory) revision() int64 { return 1 + h.steps }

func (h *modelledHistory) step() {
	group := fmt.Sprintf("k/%d/", h.random.Intn(4))
	key, value := group+strconv.Itoa(h.random.Intn(6)), fmt.Sprint("v", h.steps)
	var ops []clientv3.Op
	switch h.random.Intn(12) {
	case 0:
		ops = append(ops, clientv3.OpDelete(group, clientv3.WithPrefix()))
		maps.DeleteFunc(h.keys, func(key, _ string) bool { return strings.HasPrefix(key, group) })
	case 1, 2:
		ops = append(ops, clientv3.OpDelete(key))
		delete(h.keys, key)
	default:
		ops = append(ops, clientv3.OpPut(key, value))
		h.keys[key] = value
	}
	// The counter makes every moment distinct, and a repeated request harmless.
	ops = append(ops, clientv3.OpPut("k/step", value))
	h.keys["k/step"] = value
	untilAccepted(h.t, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return h.client.Txn(ctx).If(clientv3.Compare(clientv3.Version("k/step"), "=", h.steps)).Then(ops...).Commit()
	})
	h.steps++
	h.byRevision = append(h.byRevision, pastMoment{[]string{"--revision", fmt.Sprint(h.revision())}, h.keys.String(), h.revision()})
}

// noteTime records a time at which all members have applied the last step. The backup's times are in milliseconds.
func (h *modelledHistory) noteTime() {
	h.c.Settle()
	time.Sleep(2 * time.Millisecond)
	now := time.Now().Format("2006-01-02T15:04:05.000Z07:00")
	h.byTime = append(h.byTime, pastMoment{[]string{"--at", now}, h.keys.String(), h.revision()})
	time.Sleep(2 * time.Millisecond)
}

func (h *modelledHistory) compact() {
	untilAccepted(h.t, func(ctx context.Context) (any, error) {
		if _, err := h.client.Compact(ctx, h.revision()); err != nil && !strings.Contains(err.Error(), "compacted") {
			return nil, err
		}
		return nil, nil
	})
}

func (h *modelledHistory) moveLeader() {
	followers := h.c.Others(h.c.WaitLeader())
	h.c.MoveLeader(followers[h.random.Intn(len(followers))])
}

// write makes the history. A learner joins, is promoted and leads, and one of the first members is removed.
func (h *modelledHistory) write() {
	var added *harness.Member
	for _, event := range []func(){
		h.compact,
		h.moveLeader,
		func() {
			// A new member does not know when the earlier entries were applied, so it must not upload them.
			awaitRestorable(h.t, h.revision(), h.c.Members...)
			added = h.c.Join(harness.Ours, true)
		},
		func() { h.c.Promote(added); h.c.MoveLeader(added) },
		h.compact,
		func() { h.c.Remove(h.c.Members[1]) },
		h.moveLeader,
		func() { awaitRestorable(h.t, h.revision(), h.c.Members...) },
	} {
		for i := range 26 {
			if h.step(); i%2 == 0 {
				h.noteTime()
			}
		}
		event()
	}
}

// Moments of a random history equal a model, although the store fails while they are written and read.
func TestBackupRestoresAnyPointInTime(t *testing.T) {
	harness.Parallel(t)
	s, seed := newBackupSite(t), harness.Seed(t)
	c, _ := s.launch(2, "--backup-interval=200ms", "--backup-base-interval=2s", "--strict-reconfig-check=false")
	faults, count := rand.New(rand.NewSource(seed)), 0
	s.proxy.Inject(func(string) harness.S3Fault {
		if faults.Intn(8) != 0 {
			return harness.S3Pass
		}
		count++
		return harness.S3Faults[count%len(harness.S3Faults)]
	})
	h := &modelledHistory{t: t, c: c, client: c.ClientOf(c.Members[0]), random: rand.New(rand.NewSource(seed)), keys: keyValues{}}
	h.write()
	for _, m := range c.Members {
		m.Kill()
	}
	s.proxy.Close()
	written := s.proxy.Faults()
	copied := s.bucket.Download()

	s.proxy = s.bucket.Proxy()
	s.proxy.Inject(func(string) harness.S3Fault {
		if count++; count%9 != 0 {
			return harness.S3Pass
		}
		return harness.S3Faults[count%len(harness.S3Faults)]
	})
	moments := make(chan pastMoment, harness.Size(60, 200))
	for _, all := range [][]pastMoment{h.byRevision, h.byTime} {
		for i, at := range h.random.Perm(len(all))[:cap(moments)/2] {
			// The S3 server needs most of the CPU time, so an ordinary run reads most moments from a copy.
			if !harness.Full() && i%10 != 0 {
				all[at].flags = append(all[at].flags, "--backup-from", copied)
			}
			moments <- all[at]
		}
	}
	close(moments)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for moment := range moments {
				checkPastMoment(s, moment)
			}
		})
	}
	wg.Wait()
	t.Logf("evidence: %d moments of %d revisions; faults while writing: %v; while reading: %v",
		cap(moments), h.steps, written, s.proxy.Faults())
}

func checkPastMoment(s *backupSite, moment pastMoment) {
	if s.t.Failed() {
		return
	}
	got, err := s.try(append([]string{"get", "k/", "--prefix"}, moment.flags...)...)
	// The uploader may have been out of touch with the leader. A refusal must then list the right revision.
	if _, candidates, ok := strings.Cut(fmt.Sprint(err), "any revision from "); ok {
		var first, last int64
		if _, err := fmt.Sscanf(candidates, "%d to %d", &first, &last); err == nil && first <= moment.revision && moment.revision <= last {
			got, err := s.try("get", "k/", "--prefix", "--revision", fmt.Sprint(moment.revision))
			if err == nil && got == moment.keys {
				return
			}
		}
	}
	if err != nil || got != moment.keys {
		s.t.Errorf("%v: %v\n%s\nwant:\n%s", moment.flags, err, got, moment.keys)
	}
}
