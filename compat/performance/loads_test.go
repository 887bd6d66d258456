//go:build soak

package performance

import (
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/measure"
)

func randomValue(size int) string {
	value := make([]byte, size)
	rand.New(rand.NewSource(1)).Read(value)
	return string(value)
}

// putKeys writes new keys with 256 clients.
func putKeys(c *cluster, keys int, value string) {
	measure.Concurrently(c.t, 256, keys, func(i int) error {
		_, err := c.client(i).Put(c.ctx, fmt.Sprintf("%08d", i), value)
		return err
	})
}

func largePuts(t *testing.T, s server) []figure {
	const puts = 20000
	c := launch(t, s, 1, 16, false)
	cost := c.costOf(func() { putKeys(c, puts, randomValue(4096)) })
	return []figure{{"one member: CPU per put of 4 KiB, us", cost.cpu, cpuRule}}
}

// mixedLoad sends two transactions that read 1,000 keys for each transaction that writes one key.
type mixedLoad struct {
	// rate is offered to all servers. It is half of what etcd serves to 128 clients.
	rate float64
}

// startMixed starts a member with the keys, and returns the function that sends one transaction.
func startMixed(t *testing.T, s server) func(int) error {
	const keys = 1000
	c, value := launch(t, s, 1, 16, false), randomValue(256)
	putKeys(c, keys, value)
	return func(i int) error {
		op := clientv3.OpGet("", clientv3.WithFromKey(), clientv3.WithLimit(keys))
		if i%3 == 0 {
			op = clientv3.OpPut(fmt.Sprintf("%08d", 1+i%keys), value)
		}
		_, err := c.client(i).Txn(c.ctx).Then(op).Commit()
		return err
	}
}

func (l *mixedLoad) run(t *testing.T, s server) []figure {
	const seconds, calibration = 6, 900
	calibrate := func(t *testing.T) {
		send := startMixed(t, server{kind: harness.Real})
		l.rate = calibration / measure.Concurrently(t, 128, calibration, send).Seconds() / 2
	}
	if l.rate == 0 && !t.Run("rate", calibrate) {
		t.FailNow()
	}
	send := startMixed(t, s)

	// Every server gets the same Poisson arrivals, and no request waits for an earlier response.
	writes := make([]time.Duration, 1+int(l.rate*seconds/3))
	arrivals, due := rand.New(rand.NewSource(1)), time.Now()
	var requests sync.WaitGroup
	for i := range 3 * len(writes) {
		due = due.Add(time.Duration(arrivals.ExpFloat64() / l.rate * float64(time.Second)))
		time.Sleep(time.Until(due))
		begun := time.Now()
		requests.Go(func() {
			if err := send(i); err != nil {
				t.Error(err)
			} else if i%3 == 0 {
				writes[i/3] = time.Since(begun)
			}
		})
	}
	requests.Wait()
	slices.Sort(writes)
	return []figure{
		{"mixed transactions: p99 of writes, ms", measure.P99Millis(writes), p99Rule},
		{"mixed transactions: offered per second", l.rate, unjudged},
	}
}
