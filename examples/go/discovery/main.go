// Command discovery registers an instance of a service, or calls the live instances in turn.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/examples/internal/store"
)

func main() {
	switch args := os.Args[1:]; {
	case len(args) == 3 && args[0] == "register":
		register("/examples/services/"+args[1]+"/", args[2])
	case len(args) == 2 && args[0] == "call":
		call("/examples/services/" + args[1] + "/")
	default:
		log.Fatal("usage: discovery register NAME ADDRESS | discovery call NAME")
	}
}

// register keeps the address listed, with a new lease after each loss of the lease or the key.
func register(prefix, address string) {
	ctx, client := store.Connect()
	for ctx.Err() == nil {
		session, err := store.NewSession(ctx, client)
		if err != nil {
			return
		}
		put := clientv3.OpPut(prefix+address, address, clientv3.WithLease(session.Lease))
		if _, err := session.Txn(nil, []clientv3.Op{put}, nil); err == nil {
			fmt.Println("registered")
			for keys := range store.Follow(session.Ctx, client, prefix+address) {
				if keys[""] == nil { // the key that equals the followed prefix
					break
				}
			}
		}
		session.Close()
	}
}

// call spreads calls over the instances. While no member answers, it uses the last known list.
func call(prefix string) {
	ctx, client := store.Connect()
	var instances atomic.Pointer[[]string]
	go follow(ctx, client, prefix, &instances)
	for turn := 0; store.Sleep(ctx, 200*time.Millisecond); turn++ {
		if live := instances.Load(); live != nil && len(*live) > 0 {
			fmt.Println("call", (*live)[turn%len(*live)]) // your request goes here
		}
	}
}

func follow(ctx context.Context, client *clientv3.Client, prefix string, instances *atomic.Pointer[[]string]) {
	for keys := range store.Follow(ctx, client, prefix) {
		var addresses []string
		for _, kv := range keys {
			addresses = append(addresses, string(kv.Value))
		}
		slices.Sort(addresses)
		instances.Store(&addresses)
	}
}
