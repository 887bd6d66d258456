package examples

import (
	"context"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// crashes has the programs that hold a lease. Each function gets the NAME of the job's keys.
var crashes = map[string]func(name string) crash{
	"lock": func(name string) crash {
		// The program waits behind a holder that never leaves, and so cannot finish before the signal.
		return crash{[]string{name, "subject"}, "/examples/lock/" + name + "/", "holder"}
	},
	"leader": func(name string) crash {
		return crash{[]string{name, "subject"}, "/examples/leader/" + name + "/", ""}
	},
	"discovery": func(name string) crash {
		return crash{[]string{"register", name, subjectAddress}, "/examples/services/" + name + "/", ""}
	},
	"queue": func(name string) crash {
		return crash{[]string{"work", name}, "/examples/queue/" + name + "/", "items/element"}
	},
}

// A crash says how to make a program write a leased key.
type crash struct {
	args   []string
	prefix string
	needs  string // a key under the prefix that must exist first, if any
}

func crashStages(w *world, languages []language) (all stages) {
	for _, l := range languages {
		for jobName := range crashes {
			if l.name != naive {
				all = append(all, newStage(w, l, jobName))
			}
		}
	}
	return all
}

func (s *stage) crashPlan() crash { return crashes[s.jobName]("crashed-" + s.language.name) }

// leasesUnder returns the leases that keys under a prefix have ever had.
func (s *stage) leasesUnder(prefix string) (leases []clientv3.LeaseID) {
	for _, event := range s.history.under(prefix) {
		if lease := clientv3.LeaseID(event.Kv.Lease); lease != 0 && !slices.Contains(leases, lease) {
			leases = append(leases, lease)
		}
	}
	return leases
}

// crash starts the subject, and kills it once it uses a lease. Like the OOM killer, it spares the subject's children.
func (s *stage) crash() error {
	plan := s.crashPlan()
	if plan.needs != "" {
		s.do(clientv3.OpPut(plan.prefix+plan.needs, ""))
	}
	return s.repeat("the subject is killed while it has a lease", func() (bool, error) {
		before := len(s.leasesUnder(plan.prefix))
		p := s.subject(plan.args...)
		if err := s.until("the subject uses a lease", func() bool {
			return p.hasExited() || len(s.leasesUnder(plan.prefix)) > before
		}); err != nil || p.hasExited() {
			return false, err
		}
		p.mayHaveOrphans = true
		return p.cmd.Process.Kill() == nil, nil
	})
}

// outlastCrash waits until the leases of the killed subject have ended. The cut shows that others then take over.
func (s *stage) outlastCrash() error {
	s.sync()
	for _, lease := range s.leasesUnder(s.crashPlan().prefix) {
		if err := s.repeat(fmt.Sprintf("the lease %x of the killed subject ends", lease), func() (hasEnded bool, _ error) {
			s.retry(func(ctx context.Context, client *clientv3.Client) error {
				response, err := client.TimeToLive(ctx, lease)
				hasEnded = err == nil && response.TTL < 0
				return err
			})
			return hasEnded, nil
		}); err != nil {
			return err
		}
	}
	s.killAll()
	return nil
}
