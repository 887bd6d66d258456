package stress

import (
	"context"
	"fmt"
	"math/rand"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The soak adds this data and load to the regular clients, whose histories must stay short enough to be checked.
const (
	bulkKeys        = 200_000
	bulkHotKeys     = 10_000 // the keys that are overwritten
	bulkValueBytes  = 1024
	bulkLargeEvery  = 400 // of the hot keys, whose values then have 10 to 640 KiB
	bulkBatchKeys   = 100
	bulkStoredBytes = 280 << 20 // in the database, without history
	bulkQuotaBytes  = 400 << 20
	bulkClients     = 256
	bulkWriteShare  = 0.1
	// Faults stop the clients for a part of the time, so they offer more than the rate that the soak requires.
	bulkOfferedRate = 2400
	bulkRateMin     = 1000
)

func bulkKey(i int) string { return fmt.Sprintf("bulk/%08d", i) }

func bulkValue(i int) string {
	size := bulkValueBytes
	if i < bulkHotKeys && i%bulkLargeEvery == 0 {
		size = 10 << 10 << (i / bulkLargeEvery % 7)
	}
	return strings.Repeat(fmt.Sprintf("%08d", i), size/8)
}

func (r *run) createBulk(t testing.TB) {
	for first := 0; first < bulkKeys; first += bulkBatchKeys {
		var puts []clientv3.Op
		for i := first; i < first+bulkBatchKeys; i++ {
			puts = append(puts, clientv3.OpPut(bulkKey(i), bulkValue(i)))
		}
		mustEventually(t, func(ctx context.Context) error {
			_, err := r.admin.Txn(ctx).Then(puts...).Commit()
			return err
		})
	}
}

// startBulkClients reads and writes until ctx ends, and counts the successful requests.
func (r *run) startBulkClients(ctx context.Context) *atomic.Int64 {
	var served atomic.Int64
	for client := range bulkClients {
		r.requests.Go(func() {
			for ticks := time.Tick(time.Second * bulkClients / bulkOfferedRate); ctx.Err() == nil; <-ticks {
				if r.requestBulk(r.routes[client%len(r.Members)]) == nil {
					served.Add(1)
				}
			}
		})
	}
	return &served
}

func (r *run) requestBulk(via route) error {
	ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
	defer cancel()
	if rand.Float64() < bulkWriteShare {
		i := rand.Intn(bulkHotKeys)
		_, err := via.Put(ctx, bulkKey(i), bulkValue(i))
		return err
	}
	i := rand.Intn(bulkKeys)
	response, err := via.Get(ctx, bulkKey(i))
	if err == nil && (len(response.Kvs) != 1 || string(response.Kvs[0].Value) != bulkValue(i)) {
		r.violations.Errorf("%s is missing or wrong on %s", bulkKey(i), via.name)
	}
	return err
}
