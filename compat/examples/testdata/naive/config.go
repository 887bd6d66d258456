package main

import (
	"encoding/json"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// config starts a new watch at the current revision when its watch ends.
func config(args []string) {
	prefix, values := "/examples/config/"+args[0]+"/", map[string]string{}
	all := must(client.Get(ctx, prefix, clientv3.WithPrefix()))
	for _, kv := range all.Kvs {
		values[strings.TrimPrefix(string(kv.Key), prefix)] = string(kv.Value)
	}
	fmt.Printf("config %s\n", must(json.Marshal(values)))
	for from := all.Header.Revision + 1; ; from = 0 {
		for response := range client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(from)) {
			for i, event := range response.Events {
				name := strings.TrimPrefix(string(event.Kv.Key), prefix)
				if values[name] = string(event.Kv.Value); event.Type == clientv3.EventTypeDelete {
					delete(values, name)
				}
				if i+1 == len(response.Events) || response.Events[i+1].Kv.ModRevision != event.Kv.ModRevision {
					fmt.Printf("config %s\n", must(json.Marshal(values)))
				}
			}
		}
	}
}
