// Command lock increments a counter while it holds a lock.
package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/examples/internal/cli"
	"quorate/examples/internal/store"
)

func main() { cli.Run(cli.Commands{"NAME ID": run}) }

func run(ctx context.Context, client *clientv3.Client, args []string) error {
	session, err := store.NewSession(ctx, client, cli.TTL())
	if err != nil {
		return err
	}
	defer session.Close() // releases the lock
	if err = increment(session, args[0], args[1]); errors.Is(err, store.ErrLost) {
		fmt.Println("lost")
	}
	return err
}

func increment(session *store.Session, name, id string) error {
	lock, err := session.Acquire("/examples/lock/"+name+"/", id)
	if err != nil {
		return err
	}
	fmt.Println("locked", lock.Revision)

	counter, count := "/examples/data/"+name, 0
	old, err := session.Get(counter)
	if err != nil {
		return err
	}
	if len(old.Kvs) > 0 {
		if _, err := fmt.Sscan(string(old.Kvs[0].Value), &count); err != nil {
			return fmt.Errorf("%q does not begin with a number: %w", counter, err)
		}
	}
	store.Sleep(session.Ctx, 200*time.Millisecond) // Your work goes here. It must stop when session.Ctx ends.

	if err := lock.Put(counter, fmt.Sprintf("%d %s %d", count+1, id, lock.Revision)); err != nil {
		return err
	}
	fmt.Println("wrote", count+1)
	return nil
}
