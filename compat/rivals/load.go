package main

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	workers      = 128
	clientCount  = 12
	startTimeout = time.Minute
	retryPause   = 200 * time.Millisecond
)

var value = bytes.Repeat([]byte("v"), 256)

// A client talks to one member, and is shared by several workers.
type client interface {
	// put stores value under the key, and creates the key if necessary.
	put(ctx context.Context, key string) error
	// get reads the key with the most consistent read that the system offers, and checks the value.
	get(ctx context.Context, key string) error
}

type request func(client, context.Context, string) error

func checkValue(found []byte) error {
	if !bytes.Equal(found, value) {
		return fmt.Errorf("read %q instead of the written value", found)
	}
	return nil
}

// connectAll spreads the clients evenly over the members, and waits until each of them can write.
func connectAll(ctx context.Context, system system, cluster *cluster) ([]client, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	var clients []client
	for i := range clientCount {
		client, err := system.connect(address(cluster.members[i%memberCount].clientPort))
		if err != nil {
			return nil, err
		}
		for err := client.put(ctx, "/ready"); err != nil; err = client.put(ctx, "/ready") {
			if ctx.Err() != nil {
				return nil, fmt.Errorf("the cluster accepts no write: %w", err)
			}
			time.Sleep(retryPause)
		}
		clients = append(clients, client)
	}
	return clients, nil
}

// load lets each worker repeat the request on its own key, and returns the number of requests. Any failure ends it.
func load(ctx context.Context, clients []client, request request, duration time.Duration) (int64, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var count atomic.Int64
	var group sync.WaitGroup
	end := time.Now().Add(duration)
	for worker := range workers {
		client, key := clients[worker%len(clients)], fmt.Sprint("/k", worker)
		group.Go(func() {
			for ctx.Err() == nil {
				if err := request(client, ctx, key); err != nil {
					fail(err)
				}
				count.Add(1)
				if time.Now().After(end) {
					return
				}
			}
		})
	}
	group.Wait()
	return count.Load(), context.Cause(ctx)
}
