// Command lock increments a counter while it holds a lock.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/examples/internal/store"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: lock NAME ID")
	}
	ctx, client := store.Connect()
	if err := increment(ctx, client, os.Args[1], os.Args[2]); err != nil {
		fmt.Println("lost")
		log.Fatal(err)
	}
}

func increment(ctx context.Context, client *clientv3.Client, name, id string) error {
	session, err := store.NewSession(ctx, client)
	if err != nil {
		return err
	}
	defer session.Close() // releases the lock
	lock, err := session.Acquire("/examples/lock/"+name+"/", id)
	if err != nil {
		return err
	}
	fmt.Println("locked", lock.Revision)

	counter, count := "/examples/data/"+name, 0
	old, err := store.Retry(session.Ctx, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return client.Get(ctx, counter)
	})
	if err != nil {
		return err
	}
	if len(old.Kvs) > 0 {
		if _, err := fmt.Sscan(string(old.Kvs[0].Value), &count); err != nil {
			return fmt.Errorf("%q does not begin with a number: %w", counter, err)
		}
	}
	// Your work goes here. It must stop when session.Ctx ends.
	if !store.Sleep(session.Ctx, 200*time.Millisecond) {
		return store.ErrLost
	}
	if err := lock.Put(counter, fmt.Sprintf("%d %s %d", count+1, id, lock.Revision)); err != nil {
		return err
	}
	fmt.Println("wrote", count+1)
	return nil
}
