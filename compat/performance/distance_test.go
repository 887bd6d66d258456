//go:build soak

package performance

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/measure"
)

// TestMeasureDistantMembers times single requests at three members that are a round trip of 50 ms apart.
func TestMeasureDistantMembers(t *testing.T) {
	compare(t, []load{{"distance", func(t *testing.T, s server) (figures []figure) {
		c := harness.NewCluster(t, true, slices.Repeat([]harness.Kind{s.kind}, 3))
		for _, m := range c.Members {
			m.Bin, m.Env = s.binary, []string{"ETCD_VERIFY="}
		}
		c.Start(c.Members...)
		c.Net.All(harness.Link{Delay: 25 * time.Millisecond})
		leader, ctx, must := c.WaitLeader(), t.Context(), expect.Succeeds(t)
		for i, m := range []*harness.Member{leader, c.Others(leader)[0]} {
			client := c.ClientOf(m)
			lease := expect.ResultOf(client.Grant(ctx, 600))(t).ID
			timed := func(name string, request func()) {
				var millis []float64
				for range 21 {
					start := time.Now()
					request()
					millis = append(millis, time.Since(start).Seconds()*1000)
				}
				row := fmt.Sprintf("%s at %s, ms", name, []string{"the leader", "a follower"}[i])
				figures = append(figures, figure{row, measure.MedianOf(millis), unjudged})
			}
			timed("put", func() { must(client.Put(ctx, "key", "value")) })
			timed("get", func() { must(client.Get(ctx, "key")) })
			timed("lease renewal", func() { must(client.KeepAliveOnce(ctx, lease)) })
		}
		if c.WaitLeader() != leader {
			t.Fatal("the leader has changed")
		}
		return figures
	}}})
}
