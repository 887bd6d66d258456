//go:build soak

package performance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	statistics "quorate/compat/internal/measure"
)

const (
	listedPrefix     = "objects/"
	listedKeys       = 6000
	listedValueBytes = 10_000
	listRatioMax     = 1.2

	// The Go client sizes its window by the first delays that it meets, so with jitter one list can take three times as long
	// as the next, on either product.
	listsWithJitter = 16
)

// TestMeasureListsOverLinks lists 60 MB over each of the harness.ClientLinks. The products take turns for several rounds,
// and the median of the rounds' ratios counts.
func TestMeasureListsOverLinks(t *testing.T) {
	members := []*harness.Member{launchListed(t, harness.Real), launchListed(t, harness.Ours)}
	report := "\nevidence: | link | etcd, s | Quorate, s | ratio (range) |\nevidence: |---|---|---|---|\n"
	for _, link := range harness.ClientLinks {
		var seconds [2][]float64
		var ratios []float64
		for round := range harness.Scaled(t, "rounds", 1, 5) {
			for turn := range members {
				i := (round + turn) % len(members)
				seconds[i] = append(seconds[i], meanSeconds(t, members[i], link, round))
			}
			ratios = append(ratios, seconds[1][round]/seconds[0][round])
		}
		ratio := statistics.MedianOf(ratios)
		report += fmt.Sprintf("evidence: | %s | %.2f | %.2f | x%.2f (%.2f to %.2f) |\n", link.Name,
			statistics.MedianOf(seconds[0]), statistics.MedianOf(seconds[1]), ratio, slices.Min(ratios), slices.Max(ratios))
		if ratio > listRatioMax {
			t.Errorf("%s: a list takes x%.2f of etcd's time", link.Name, ratio)
		}
	}
	t.Log(report)
}

func launchListed(t *testing.T, kind harness.Kind) *harness.Member {
	m := harness.Prepare(t, kind)
	m.Env = append(m.Env, "ETCD_VERIFY=") // etcd's internal checks would slow the baseline
	expect.Succeeds(t)(nil, m.Spawn())
	expect.Succeeds(t)(nil, m.WaitReady(loadTimeout))
	client := plainClient(t, m.ClientURL())
	defer client.Close()
	const perTxn = 100
	value := strings.Repeat("v", listedValueBytes)
	for first := 0; first < listedKeys; first += perTxn {
		var puts []clientv3.Op
		for i := range perTxn {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("%s%04d", listedPrefix, first+i), value))
		}
		_, err := client.Txn(t.Context()).Then(puts...).Commit()
		expect.Succeeds(t)(nil, err)
	}
	return m
}

func plainClient(t *testing.T, url string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{url}, Logger: zap.NewNop()})
	expect.Succeeds(t)(nil, err)
	return client
}

// meanSeconds is the time of a list in one round. Each list has other delays, and both products get the same.
func meanSeconds(t *testing.T, m *harness.Member, link harness.ClientLink, round int) (mean float64) {
	lists := 1
	if link.Requests.Jitter > 0 {
		lists = listsWithJitter
	}
	for i := range lists {
		mean += timeList(t, m, link, int64(round*lists+i)).Seconds() / float64(lists)
	}
	return mean
}

// timeList uses a new connection, so that each list starts with the same flow-control window.
func timeList(t *testing.T, m *harness.Member, link harness.ClientLink, seed int64) time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	url, err := link.Open(ctx, m.ClientURL(), seed)
	expect.Succeeds(t)(nil, err)
	client := plainClient(t, url)
	defer client.Close()
	begun := time.Now()
	response, err := client.Get(ctx, listedPrefix, clientv3.WithPrefix())
	expect.Succeeds(t)(nil, err)
	if len(response.Kvs) != listedKeys {
		t.Fatalf("a list has %d of %d keys", len(response.Kvs), listedKeys)
	}
	return time.Since(begun)
}
