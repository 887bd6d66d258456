package main

import (
	"fmt"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
)

// leader believes that an election is won for good.
func leader(args []string) {
	election := concurrency.NewElection(newSession(), "/examples/leader/"+args[0])
	must(0, election.Campaign(ctx, args[1]))
	fmt.Println("leading", election.Rev())
	for ; ; time.Sleep(200 * time.Millisecond) {
		_, _ = client.Put(ctx, "/examples/work/"+args[0], fmt.Sprintf("%s %d", args[1], election.Rev()))
	}
}
