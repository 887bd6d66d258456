//go:build soak

package ctl

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

// explorePage holds the fields of the responses of quorate.v1 that the benchmark checks.
type explorePage struct {
	Entries, Matches []struct{ Keys string }
	Next             []byte
}

// exploreAll requests all pages of a call through the JSON routes, and returns the number of entries and matches.
func exploreAll(t *testing.T, m *harness.Member, route, prefix, pattern string) (items int) {
	encode := base64.StdEncoding.EncodeToString
	for start := []byte{}; start != nil; {
		body := fmt.Sprintf(`{"prefix":%q,"start":%q`, encode([]byte(prefix)), encode(start))
		if pattern != "" {
			body += fmt.Sprintf(`,"pattern":%q`, encode([]byte(pattern)))
		}
		response, err := http.Post(m.ClientURL()+"/quorate/v1/"+route, "application/json", strings.NewReader(body+"}"))
		if err != nil {
			t.Error(err)
			return items
		}
		var page explorePage
		err = json.NewDecoder(response.Body).Decode(&page)
		response.Body.Close()
		if err != nil || response.StatusCode != http.StatusOK {
			t.Errorf("%s: %s, %v", route, response.Status, err)
			return items
		}
		items, start = items+len(page.Entries)+len(page.Matches), page.Next
	}
	return items
}

// fillTree writes the keys with the numbers from first up to end, spread over 100 directories.
func fillTree(t *testing.T, client *clientv3.Client, first, end int) {
	const perTxn = 2_000
	for ; first < end; first += perTxn {
		var puts []clientv3.Op
		for i := first; i < min(first+perTxn, end); i++ {
			key := fmt.Sprintf("/kind-%02d/namespace-%03d/object-%08d", i/perTxn%100, i%997, i)
			puts = append(puts, clientv3.OpPut(key, "0123456789abcdef"))
		}
		if _, err := client.Txn(t.Context()).Then(puts...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
}

// exploreCall is one of the measured calls, with the number of items that it must return.
type exploreCall struct {
	name, route, pattern string
	items                int
	millisMax            float64
}

// measure returns the median time of the call, and the p99 of puts without and with the call repeating beside them.
// The two conditions alternate, so that the disk's slow phases affect both.
func (call exploreCall) measure(t *testing.T, m *harness.Member, client *clientv3.Client) (millis, alone, beside float64) {
	const rounds, turn = 11, time.Second
	run := func() {
		if items := exploreAll(t, m, call.route, "/", call.pattern); items != call.items {
			t.Errorf("%s returns %d items, want %d", call.name, items, call.items)
		}
	}
	puts := func() float64 {
		return measure.P99Millis(measure.PutRandom(t, client, 8, 256, 4*time.Millisecond, measure.KeysDuring(turn)))
	}
	var times, without, with []float64
	for range rounds {
		begun := time.Now()
		run()
		times = append(times, time.Since(begun).Seconds()*1000)
		without = append(without, puts())
		busy, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			for ; busy.Err() == nil; time.Sleep(10 * time.Millisecond) {
				run()
			}
		})
		with = append(with, puts())
		stop()
		wg.Wait()
	}
	t.Logf("p99 by round: %.1f without, %.1f with", without, with)
	return measure.MedianOf(times), measure.MedianOf(without), measure.MedianOf(with)
}

// Measures ls, du and find among a million keys, where the targets apply, and then among up to ten million.
func TestExploreSpeed(t *testing.T) {
	const targetKeys, p99RatioMax = 1_000_000, 1.5
	total := harness.Scaled(t, "explored keys", 1_000_000, 10_000_000)
	m := harness.Launch(t, harness.Ours, "--max-txn-ops=2000", "--quota-backend-bytes=8589934592")
	client, written := fixture.Client(t, m), 0
	for _, keys := range slices.Compact([]int{min(total, targetKeys), total}) {
		fillTree(t, client, written, keys)
		written = keys
		for _, call := range []exploreCall{
			{"ls of 100 entries", "list", "", 100, 10},
			{"du of the top level", "usage", "", 100, 1000},
			{"find in keys", "find", "object-0001234", 10, 1000},
		} {
			t.Run(fmt.Sprint(call.route, keys), func(t *testing.T) {
				millis, alone, beside := call.measure(t, m, client)
				t.Logf("evidence: %d keys: %s takes %.1f ms; the p99 of puts goes from %.1f to %.1f ms (x%.2f)",
					keys, call.name, millis, alone, beside, beside/alone)
				if keys <= targetKeys && (millis > call.millisMax || beside > p99RatioMax*alone) {
					harness.Timing(t).Errorf("%s misses its target", call.name)
				}
			})
		}
	}
}
