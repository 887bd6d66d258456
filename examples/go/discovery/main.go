// Command discovery registers an instance of a service, or calls the live instances in turn.
package main

import (
	"context"
	"fmt"
	"log"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/examples/internal/cli"
	"quorate/examples/internal/store"
)

func main() { cli.Run(cli.Commands{"register NAME ADDRESS": register, "call NAME": call}) }

// register keeps the address listed, with a new lease after each loss of the lease or the key.
func register(ctx context.Context, client *clientv3.Client, args []string) error {
	key, address := "/examples/services/"+args[0]+"/"+args[1], args[1]
	return store.Forever(ctx, client, cli.TTL(), func(session *store.Session) error {
		if _, err := session.Txn(nil, clientv3.OpPut(key, address, clientv3.WithLease(session.Lease))); err != nil {
			return err
		}
		fmt.Println("registered")
		for {
			own, err := session.Get(key)
			if err != nil || len(own.Kvs) == 0 {
				return err
			}
			if err := session.Wait(own.Header.Revision, key); err != nil {
				return err
			}
		}
	})
}

// call spreads calls over the instances. While no member answers, it uses the last known list.
func call(ctx context.Context, client *clientv3.Client, args []string) error {
	var instances atomic.Value
	go func() {
		for turn := 0; store.Sleep(ctx, 200*time.Millisecond) == nil; turn++ {
			if live, _ := instances.Load().([]string); len(live) > 0 {
				if err := store.Try(func() error { return request(live[turn%len(live)]) }); err != nil {
					log.Printf("the call failed: %q", err)
				}
			}
		}
	}()
	return store.Follow(ctx, client, "/examples/services/"+args[0]+"/", func(addresses map[string]string, _ bool) {
		instances.Store(slices.Sorted(maps.Values(addresses)))
	})
}

func request(address string) error {
	fmt.Printf("call %q\n", address) // Your request goes here.
	return nil
}
