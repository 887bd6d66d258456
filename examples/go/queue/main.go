// Command queue adds an element to a queue, or works on the elements.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/examples/internal/cli"
	"quorate/examples/internal/store"
)

const (
	attemptsMax = 5    // The pauses between them last 2, 4, 8 and 16 seconds.
	errorMax    = 500  // Characters of an error that are stored.
	room        = 4096 // Bytes for that error, and for the rest of a worker's transaction.
)

func main() { cli.Run(cli.Commands{"put NAME ID VALUE": put, "work NAME": serve}) }

func process(session *store.Session, id, value string) error {
	store.Sleep(session.Ctx, 100*time.Millisecond) // Your work goes here. It must stop when session.Ctx ends.
	return nil
}

func createdAt(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(key), "=", revision)
}

func put(ctx context.Context, client *clientv3.Client, args []string) error {
	key := func(kind string) string { return "/examples/queue/" + args[0] + "/" + kind + "/" + args[1] }
	// If one of the keys exists, the element was stored before. The last key never exists. It makes
	// this request larger than any of a worker, so the cluster refuses what could not be finished.
	absent := []clientv3.Cmp{createdAt(key("items"), 0), createdAt(key("done"), 0), createdAt(key("failed"), 0),
		createdAt(strings.Repeat(key("items"), 3)+strings.Repeat(" ", room), 0)}
	_, err := store.Do(ctx, client, clientv3.OpTxn(absent, []clientv3.Op{clientv3.OpPut(key("items"), args[2])}, nil))
	if err == nil {
		fmt.Println("stored")
	}
	return err
}

func serve(ctx context.Context, client *clientv3.Client, args []string) error {
	return store.Forever(ctx, client, cli.TTL(), func(session *store.Session) (err error) {
		for err == nil {
			err = next(client, session, "/examples/queue/"+args[0]+"/")
		}
		return err
	})
}

// next works on the oldest unclaimed element, or waits for a change if there is none.
func next(client *clientv3.Client, session *store.Session, queue string) error {
	claims, err := session.Get(queue+"claims/", clientv3.WithPrefix())
	if err != nil {
		return err
	}
	taken := map[string]bool{}
	for _, kv := range claims.Kvs {
		// A claim of this session is left from a request whose answer was lost, and is used again.
		taken[strings.TrimPrefix(string(kv.Key), queue+"claims/")] = kv.Lease != int64(session.Lease)
	}
	items, err := session.Get(queue+"items/", clientv3.WithPrefix(), clientv3.WithKeysOnly(),
		clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend), clientv3.WithLimit(claims.Count+1))
	if err != nil {
		return err
	}
	for _, kv := range items.Kvs {
		if id := strings.TrimPrefix(string(kv.Key), queue+"items/"); !taken[id] {
			return attempt(client, session, queue, id)
		}
	}
	return session.Wait(claims.Header.Revision, queue, clientv3.WithPrefix())
}

func attempt(client *clientv3.Client, session *store.Session, queue, id string) (err error) {
	item, claim, attempts := queue+"items/"+id, queue+"claims/"+id, queue+"attempts/"+id
	element, err := session.Get(item)
	if err != nil || len(element.Kvs) == 0 {
		return err
	}
	counts, err := session.Get(attempts)
	if err != nil {
		return err
	}
	value, before := string(element.Kvs[0].Value), 0
	if len(counts.Kvs) > 0 {
		before, _ = strconv.Atoi(string(counts.Kvs[0].Value))
	}
	number := max(before, 0) + 1
	free := []clientv3.Cmp{createdAt(item, element.Kvs[0].CreateRevision), createdAt(claim, 0)}
	mine := []clientv3.Cmp{clientv3.Compare(clientv3.LeaseValue(claim), "=", session.Lease)}
	defer func() {
		if err != nil { // A clean stop is no attempt.
			ctx, cancel := store.Briefly()
			defer cancel()
			_, _ = client.Txn(ctx).If(mine...).Then(clientv3.OpPut(attempts, strconv.Itoa(before))).Commit()
		}
	}()
	// The element stays in the queue. The attempt is counted first, in case it kills the worker.
	ok, err := session.Txn(free, clientv3.OpPut(claim, "", clientv3.WithLease(session.Lease)),
		clientv3.OpPut(attempts, strconv.Itoa(number)))
	if err == nil && !ok {
		ok, err = session.Txn(mine)
	}
	if !ok {
		return err
	}
	failure := errors.New("its workers crashed or were cut off")
	if number <= attemptsMax {
		failure = store.Try(func() error { return process(session, id, value) })
	}
	kind := "done"
	finish := []clientv3.Op{clientv3.OpDelete(item), clientv3.OpDelete(claim), clientv3.OpDelete(attempts)}
	if failure != nil && session.Ctx.Err() == nil {
		log.Printf("attempt %d at %q failed: %.*q", number, id, errorMax, failure)
		if number < attemptsMax {
			return pause(client, session, mine, claim, 1<<number)
		}
		kind, finish = "failed", append(finish, clientv3.OpPut(queue+"errors/"+id, fmt.Sprintf("%.*s", errorMax, failure)))
	}
	if ok, err = session.Txn(mine, append(finish, clientv3.OpPut(queue+kind+"/"+id, value))...); ok {
		fmt.Printf("%s %q\n", kind, id)
	}
	return err
}

// pause moves a claim to a lease that nobody renews, so that it ends after a number of seconds.
func pause(client *clientv3.Client, session *store.Session, mine []clientv3.Cmp, claim string, seconds int64) error {
	lease, err := store.Retry(session.Ctx, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
		return client.Grant(ctx, seconds)
	})
	if err == nil {
		_, err = session.Txn(mine, clientv3.OpPut(claim, "", clientv3.WithLease(lease.ID)))
	}
	store.Sleep(session.Ctx, 200*time.Millisecond)
	return err
}
