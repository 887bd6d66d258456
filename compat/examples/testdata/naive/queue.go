package main

import (
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// queue takes an element by deleting it, so that only the worker's memory has it during the work.
func queue(args []string) {
	prefix := "/examples/queue/" + args[1] + "/"
	if args[0] == "put" {
		must(client.Put(ctx, prefix+"items/"+args[2], args[3]))
		fmt.Println("stored")
		return
	}
	for ; ; time.Sleep(100 * time.Millisecond) {
		for _, item := range must(client.Get(ctx, prefix+"items/", clientv3.WithFirstCreate()...)).Kvs {
			if must(client.Delete(ctx, string(item.Key))).Deleted == 1 {
				id := strings.TrimPrefix(string(item.Key), prefix+"items/")
				time.Sleep(100 * time.Millisecond)
				must(client.Put(ctx, prefix+"done/"+id, string(item.Value)))
				fmt.Println("done", id)
			}
		}
	}
}
