// Command queue adds an element to a queue, or works on the elements.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/examples/internal/store"
)

func main() {
	switch args := os.Args[1:]; {
	case len(args) == 4 && args[0] == "put":
		put("/examples/queue/"+args[1]+"/", args[2], args[3])
	case len(args) == 2 && args[0] == "work":
		work("/examples/queue/" + args[1] + "/")
	default:
		log.Fatal("usage: queue put NAME ID VALUE | queue work NAME")
	}
}

func absent(key string) clientv3.Cmp { return clientv3.Compare(clientv3.CreateRevision(key), "=", 0) }

// put stores an element, unless its ID is already waiting or done.
func put(queue, id, value string) {
	ctx, client := store.Connect()
	_, err := store.Retry(ctx, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return client.Txn(ctx).If(absent(queue+"items/"+id), absent(queue+"done/"+id)).
			Then(clientv3.OpPut(queue+"items/"+id, value)).Commit()
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("stored")
}

func work(queue string) {
	ctx, client := store.Connect()
	for ctx.Err() == nil {
		session, err := store.NewSession(ctx, client)
		if err != nil {
			return
		}
		for next(client, session, queue) == nil {
		}
		session.Close() // returns a claimed element to the queue
	}
}

// next works on the oldest unclaimed element, or waits for a change if there is none.
func next(client *clientv3.Client, session *store.Session, queue string) error {
	oldestFirst := clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)
	list := clientv3.OpGet(queue+"items/", clientv3.WithPrefix(), oldestFirst)
	items, err := session.Txn(nil, []clientv3.Op{list}, nil)
	if err != nil {
		return err
	}
	for _, item := range items.Responses[0].GetResponseRange().Kvs {
		id := strings.TrimPrefix(string(item.Key), queue+"items/")
		claim := queue + "claims/" + id
		waiting := clientv3.Compare(clientv3.CreateRevision(string(item.Key)), "=", item.CreateRevision)
		ours := clientv3.Compare(clientv3.LeaseValue(claim), "=", session.Lease)
		// The second branch recognizes our own claim, if the answer to an earlier attempt was lost.
		claimed, err := session.Txn([]clientv3.Cmp{waiting, absent(claim)},
			[]clientv3.Op{clientv3.OpPut(claim, "", clientv3.WithLease(session.Lease))},
			[]clientv3.Op{clientv3.OpTxn([]clientv3.Cmp{ours}, nil, nil)})
		if err != nil {
			return err
		}
		if !claimed.Succeeded && !claimed.Responses[0].GetResponseTxn().Succeeded {
			continue
		}
		// Your work goes here. If this worker fails, another one repeats it.
		store.Sleep(session.Ctx, 100*time.Millisecond)
		finished, err := session.Txn([]clientv3.Cmp{ours}, []clientv3.Op{
			clientv3.OpDelete(string(item.Key)),
			clientv3.OpDelete(claim),
			clientv3.OpPut(queue+"done/"+id, string(item.Value)),
		}, nil)
		if err == nil && finished.Succeeded {
			fmt.Println("done", id)
		}
		return err
	}
	for range store.Changes(session.Ctx, client, queue, items.Header.Revision) {
		break
	}
	return nil
}
