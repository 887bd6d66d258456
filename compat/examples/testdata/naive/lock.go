package main

import (
	"fmt"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
)

// lock does not fence its write.
func lock(args []string) {
	session := newSession()
	defer session.Close()
	mutex := concurrency.NewMutex(session, "/examples/lock/"+args[0])
	must(0, mutex.Lock(ctx))
	revision := must(client.Get(ctx, mutex.Key())).Kvs[0].CreateRevision
	fmt.Println("locked", revision)
	count := 0
	for _, kv := range must(client.Get(ctx, "/examples/data/"+args[0])).Kvs {
		must(fmt.Sscan(string(kv.Value), &count))
	}
	time.Sleep(200 * time.Millisecond)
	must(client.Put(ctx, "/examples/data/"+args[0], fmt.Sprintf("%d %s %d", count+1, args[1], revision)))
	fmt.Println("wrote", count+1)
}
