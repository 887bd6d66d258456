package main

import (
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// discovery registers only once.
func discovery(args []string) {
	prefix := "/examples/services/" + args[1] + "/"
	if args[0] == "register" {
		must(client.Put(ctx, prefix+args[2], args[2], clientv3.WithLease(newSession().Lease())))
		fmt.Println("registered")
		select {}
	}
	for turn := 0; ; turn++ {
		if live, err := client.Get(ctx, prefix, clientv3.WithPrefix()); err == nil && len(live.Kvs) > 0 {
			fmt.Println("call", string(live.Kvs[turn%len(live.Kvs)].Value))
		}
		time.Sleep(200 * time.Millisecond)
	}
}
