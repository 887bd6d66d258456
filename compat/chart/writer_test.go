//go:build chart

package chart

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"net"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const (
	requestTimeout = 3 * time.Second
	writeInterval  = 20 * time.Millisecond
	keyPrefix      = "written/"
)

// writer is an application that keeps writing through the ready pods, and remembers the acknowledged writes.
type writer struct {
	cluster *cluster
	tls     *tls.Config // nil without client TLS

	mu           sync.Mutex
	clients      map[*pod]*clientv3.Client
	acknowledged map[string]int64 // the revision of each key
}

func (c *cluster) startWriter() *writer {
	w := &writer{cluster: c, clients: map[*pod]*clientv3.Client{}, acknowledged: map[string]int64{}}
	set := c.statefulSet()
	if slices.ContainsFunc(set.Spec.Template.Spec.Volumes, func(v volume) bool { return v.Name == "client-tls" }) {
		w.tls = c.authority.clientConfig(c.t)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for number := 0; c.t.Context().Err() == nil; number++ {
			time.Sleep(writeInterval)
			if ready := c.readyPods(); len(ready) > 0 {
				// A write that fails may or may not have happened, and is not checked.
				_ = w.put(ready[rand.Intn(len(ready))], fmt.Sprint(keyPrefix, number))
			}
		}
	})
	c.t.Cleanup(func() {
		running.Wait()
		for _, client := range w.clients {
			client.Close()
		}
	})
	return w
}

// connect makes a client that reaches one pod under the name of the client service. The login has no effect while
// authentication is off.
func (w *writer) connect(p *pod, user, password string) (*clientv3.Client, error) {
	service := w.cluster.statefulSet().Metadata.Name + "." + namespace + ".svc:2379"
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", p.address+":2379")
	}
	return clientv3.New(clientv3.Config{
		Endpoints: []string{service}, TLS: w.tls, Username: user, Password: password,
		DialTimeout: requestTimeout, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
	})
}

// request calls send with root's client of one pod.
func (w *writer) request(p *pod, send func(context.Context, *clientv3.Client) error) (err error) {
	w.mu.Lock()
	client := w.clients[p]
	if client == nil {
		if client, err = w.connect(p, "root", rootPassword); err == nil {
			w.clients[p] = client
		}
	}
	w.mu.Unlock()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(w.cluster.t.Context(), requestTimeout)
	defer cancel()
	return send(ctx, client)
}

func (w *writer) put(p *pod, key string) error {
	return w.request(p, func(ctx context.Context, client *clientv3.Client) error {
		response, err := client.Put(ctx, key, key)
		if err == nil {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.acknowledged[key] = response.Header.Revision
		}
		return err
	})
}

func (w *writer) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.acknowledged)
}

// check waits for a new write. It then requires that every pod has every acknowledged write, and that the members
// are exactly the pods, all voting. It returns the member IDs by ordinal.
func (w *writer) check(after string) []uint64 {
	c, t, before := w.cluster, w.cluster.t, w.count()
	t.Helper()
	eventually(t, "a write succeeds after "+after, func() error {
		if w.count() == before {
			return errors.New("no write was acknowledged")
		}
		return nil
	})
	ids := make([]uint64, len(c.pods))
	for ordinal, p := range c.pods {
		ids[ordinal] = w.checkKeys(p, after)
	}
	var list *clientv3.MemberListResponse
	eventually(t, "the members are listed", func() error {
		return w.request(c.pods[0], func(ctx context.Context, client *clientv3.Client) (err error) {
			list, err = client.MemberList(ctx)
			return err
		})
	})
	for _, member := range list.Members {
		if at := slices.Index(ids, member.ID); at < 0 || member.IsLearner || len(list.Members) != len(ids) {
			t.Fatalf("after %s, the pods have the IDs %d, but the members are %v", after, ids, list.Members)
		}
	}
	t.Logf("after %s: %d members have all of at least %d acknowledged writes", after, len(ids), before+1)
	return ids
}

// checkKeys requires that a pod has every write that was acknowledged so far, and returns the pod's member ID.
func (w *writer) checkKeys(p *pod, after string) uint64 {
	t := w.cluster.t
	t.Helper()
	w.mu.Lock()
	missing := maps.Clone(w.acknowledged)
	w.mu.Unlock()
	var response *clientv3.GetResponse
	eventually(t, p.name+" serves a read after "+after, func() error {
		return w.request(p, func(ctx context.Context, client *clientv3.Client) (err error) {
			response, err = client.Get(ctx, keyPrefix, clientv3.WithPrefix())
			return err
		})
	})
	for _, kv := range response.Kvs {
		if key := string(kv.Key); string(kv.Value) == key && missing[key] == kv.CreateRevision {
			delete(missing, key)
		}
	}
	if len(missing) > 0 {
		t.Fatalf("after %s, %s lacks these acknowledged writes: %v", after, p.name, missing)
	}
	return response.Header.MemberId
}
