//go:build soak

package performance

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

// measuredServer is a server under measurement, with its results.
type measuredServer struct {
	name  string
	calls int // calls per turn
	m     *harness.Member
	c     *apicase.C
	ctx   context.Context
	cpu   map[string]time.Duration
	took  map[string]time.Duration
}

// TestMeasureAuthCost measures the cost of authentication: logins, and reads and writes without users, with a few
// permission ranges, and with ten thousand. The servers run side by side and are measured in turns.
// The small size is too low for meaningful figures, and only checks that all calls succeed.
func TestMeasureAuthCost(t *testing.T) {
	calls := harness.Scaled(t, "calls with users", 50, 5000)
	roles := min(1000, calls)
	var servers []*measuredServer
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		for _, users := range []string{"without users", "with users", "with 10,000 ranges"} {
			m := harness.LaunchMeasured(t, kind, fixture.CheapBcrypt...)
			r := &measuredServer{name: fmt.Sprintf("%s, %s", kind, users), m: m, c: apicase.NewCaller(t, m), cpu: map[string]time.Duration{}, took: map[string]time.Duration{}}
			r.ctx, r.calls = context.Background(), calls
			if kind == harness.Real && users == "with 10,000 ranges" {
				r.calls = max(calls/25, 10) // etcd manages only about a hundred writes a second here
			}
			servers = append(servers, r)
			if users == "without users" {
				continue
			}
			if users != "with users" {
				r.c.Ctx = r.ctx // the setup takes longer than the usual timeout
				measure.Concurrently(t, 64, roles, func(i int) error {
					err := r.c.ManageRequest([]string{"role", "add", fmt.Sprint("r", i)})
					for j := i * 10; j < i*10+10 && err == nil; j++ {
						err = r.c.ManageRequest([]string{"role", "grant", fmt.Sprint("r", i), "rw", fmt.Sprintf("x%05d", j), fmt.Sprintf("x%05d~", j)})
					}
					return err
				})
			}
			r.c.Guarded("role grant r rw k l")
			if users != "with users" {
				// Give ten roles to each of a hundred users. With more, etcd needs minutes for the setup.
				r.c.As("root", func() {
					measure.Concurrently(t, 64, roles, func(i int) error {
						if i <= 10 {
							return r.c.ManageRequest([]string{"user", "grant", "ann", fmt.Sprint("r", i)})
						}
						user := fmt.Sprint("u", i/10)
						if err := r.c.ManageRequest([]string{"user", "cert", user}); err != nil && !strings.Contains(err.Error(), "exists") {
							return err
						}
						return r.c.ManageRequest([]string{"user", "grant", user, fmt.Sprint("r", i)})
					})
				})
			}
			r.ctx = fixture.WithToken(r.ctx, r.c.Login("ann", "ann!"))
		}
	}
	const turns = 5
	for range turns {
		for _, r := range servers {
			for work, call := range map[string]func(int) error{
				"put": func(i int) error {
					_, err := r.c.KV.Put(r.ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "k%05d", i%10000), Value: make([]byte, 256)})
					return err
				},
				"get": func(i int) error {
					_, err := r.c.KV.Range(r.ctx, &pb.RangeRequest{Key: fmt.Appendf(nil, "k%05d", i%10000)})
					return err
				},
			} {
				before := measure.CPUTime(t, r.m)
				r.took[work] += measure.Concurrently(t, 64, r.calls, call)
				r.cpu[work] += measure.CPUTime(t, r.m) - before
			}
		}
	}
	for _, work := range []string{"put", "get"} {
		cost := func(r *measuredServer) float64 { return float64(r.cpu[work].Microseconds()) / float64(turns*r.calls) }
		for i, r := range servers {
			t.Logf("evidence: %s, %s: %.0f a second, %.1f us of the processor each, x%.2f of that without users",
				r.name, work, float64(turns*r.calls)/r.took[work].Seconds(), cost(r), cost(r)/max(cost(servers[i/3*3]), 1))
		}
	}
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m := harness.LaunchMeasured(t, kind) // with the default bcrypt cost
		c := apicase.NewCaller(t, m)
		c.Guarded()
		login := func(int) error {
			_, err := c.Auth().Authenticate(context.Background(), &pb.AuthenticateRequest{Name: "ann", Password: "ann!"})
			return err
		}
		logins := max(calls/40, 10)
		took := measure.Concurrently(t, 64, logins, login)
		t.Logf("evidence: %s: %.0f logins a second", kind, float64(logins)/took.Seconds())
	}
}
