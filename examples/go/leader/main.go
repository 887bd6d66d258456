// Command leader works only while it is the elected leader.
package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/examples/internal/cli"
	"quorate/examples/internal/store"
)

func main() { cli.Run(cli.Commands{"NAME ID": campaign}) }

func campaign(ctx context.Context, client *clientv3.Client, args []string) error {
	return store.Forever(ctx, client, cli.TTL(), func(session *store.Session) error {
		return lead(session, args[0], args[1])
	})
}

// lead waits for its turn, and then works until the leadership is lost.
func lead(session *store.Session, name, id string) error {
	leadership, err := session.Acquire("/examples/leader/"+name+"/", id)
	if err != nil {
		return err
	}
	fmt.Println("leading", leadership.Revision)
	defer fmt.Println("stopped")
	for {
		// Your work goes here. It must stop when session.Ctx ends.
		if err := leadership.Put("/examples/work/"+name, fmt.Sprintf("%s %d", id, leadership.Revision)); err != nil {
			return err
		}
		store.Sleep(session.Ctx, 200*time.Millisecond)
	}
}
