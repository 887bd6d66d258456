package examples

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/page"
)

const requestBytesMax = 64 << 10

// TestExamplesDoRealWork puts a user's code into the examples, and gives them endpoints without a scheme.
func TestExamplesDoRealWork(t *testing.T) {
	var languages []language
	for _, l := range buildLanguages(t) {
		if l.name != naive {
			languages = append(languages, withUserCode(t, l))
		}
	}
	for _, mix := range mixes() {
		t.Run(mix, func(t *testing.T) {
			w := newWorld(t, mix, fmt.Sprint("--max-request-bytes=", requestBytesMax))
			w.scheme = ""
			w.addLimitedUsers(languages)
			for _, c := range []struct {
				name, job string
				isLong    bool
				run       func(*stage) error
			}{
				{"long work", "lock", false, func(s *stage) error { return s.outlastAndCut("heed", "heeded", "locked") }},
				{"stopped work", "lock", false, (*stage).stopWork},
				{"slow stop", "lock", true, (*stage).stopSlowly},
				{"long pause", "leader", true, func(s *stage) error { return s.outlastAndCut("pause", "stopped", "leading") }},
				{"failing work", "", true, (*stage).failWork},
				{"failing element", "queue", true, (*stage).failElement},
				{"stopped worker", "queue", true, (*stage).stopWorker},
				{"missing permissions", "", true, (*stage).lackPermissions},
			} {
				var all stages
				for _, l := range languages {
					if !c.isLong || harness.Full() {
						all = append(all, newStage(w, l, c.job))
						// The work has a quarter of this to stop.
						all[len(all)-1].settings = []string{fmt.Sprint("LEASE_TTL=", 2*leaseTTL.Seconds())}
					}
				}
				all.each(c.name, c.run)
				all.finish(t)
			}
		})
	}
}

func (s *stage) prints(p *program, word string, times int) error {
	return s.until(fmt.Sprintf("%s prints %q %d times", p.title, word, times), func() bool { return len(p.stdout.after(word)) >= times })
}

// startRival starts a second contender. The channel tells whether p had printed its last word when the rival printed its first.
func (s *stage) startRival(name string, p *program, last, first string) (*program, chan bool) {
	rival, hasStopped := &program{title: "the rival"}, make(chan bool, 1)
	rival.stdout.onLine = func(line string) {
		if strings.HasPrefix(line, first) && len(hasStopped) == 0 {
			hasStopped <- len(p.stdout.after(last)) > 0
		}
	}
	s.run(rival, golang, s.secure, []string{name, "rival"})
	return rival, hasStopped
}

// outlastAndCut lets work run for longer than the TTL, and then cuts it off. It must print its last word before the
// rival prints its first.
func (s *stage) outlastAndCut(id, last, first string) error {
	p := daemon(s.subject(s.language.name, id))
	if err := s.prints(p, "working", 1); err != nil {
		return err
	}
	rival, hasStopped := s.startRival(s.language.name, p, last, first)
	s.outlastLease()
	s.outlastLease()
	if p.stdout.last() != "working "+id || len(p.stdout.after("working")) > 1 || len(hasStopped) > 0 {
		return errors.New("the work did not last")
	}
	p.mustRun = false
	s.door.hold()
	if err := s.prints(rival, first, 1); err != nil {
		return err
	}
	if !<-hasStopped {
		return errors.New("the work runs beside the next holder")
	}
	s.door.open()
	return s.terminateAll()
}

// stopWork requires that SIGTERM gives the work its notice, and that the lock is released.
func (s *stage) stopWork() error {
	name := "stopped-" + s.language.name
	s.settings = []string{"LEASE_TTL=600"}
	p := daemon(s.subject(name, "heed"))
	if err := errors.Join(s.prints(p, "working", 1), s.terminate(p)); err != nil {
		return err
	}
	if s.sync(); len(p.stdout.after("heeded")) == 0 || len(s.history.live("/examples/lock/"+name+"/")) > 0 {
		return errors.New("the work gets no notice, or keeps its lock")
	}
	return nil
}

// stopSlowly requires that work keeps its lock after SIGTERM, although it needs longer than the TTL to stop.
func (s *stage) stopSlowly() error {
	name := "slow-" + s.language.name
	s.settings = []string{fmt.Sprint("LEASE_TTL=", leaseTTL.Seconds())}
	p := daemon(s.subject(name, "linger"))
	if err := s.prints(p, "working", 1); err != nil {
		return err
	}
	rival, hasStopped := s.startRival(name, p, "heeded", "locked")
	if err := errors.Join(s.terminate(p), s.prints(rival, "locked", 1)); err != nil {
		return err
	}
	if !<-hasStopped {
		return errors.New("the work runs beside the next holder")
	}
	return s.terminateAll()
}

// failWork requires that a failure releases the lock or the leadership, and ends no loop. A stop is no failure.
func (s *stage) failWork() error {
	name := "failing-" + s.language.name
	s.jobName = "lock"
	p := s.subject(name, bad)
	if err := s.await(p); err != nil {
		return err
	}
	if s.sync(); p.err == nil || len(s.history.live("/examples/lock/"+name+"/")) > 0 {
		return fmt.Errorf("failed work succeeds or keeps its lock (%v)", p.err)
	}
	s.jobName = "leader"
	if err := s.prints(daemon(s.subject(name, bad)), "leading", 2); err != nil {
		return err
	}
	s.jobName = "discovery"
	s.do(clientv3.OpPut("/examples/services/"+name+"/a", "a"))
	if err := s.prints(daemon(s.subject("call", name)), "tried", 2); err != nil {
		return err
	}
	s.jobName = "config"
	p = daemon(s.subject(name))
	if err := s.prints(p, "tried", 1); err != nil {
		return err
	}
	s.do(clientv3.OpPut("/examples/config/"+name+"/a", "a"))
	if err := errors.Join(s.prints(p, "tried", 2), s.terminateAll()); err != nil {
		return err
	}
	for _, p := range s.programs[1:] {
		if p.cmd.ProcessState.ExitCode() == 1 {
			return fmt.Errorf("%s reports its stop as a failure", p.title)
		}
	}
	return nil
}

// failElement follows a large element through its attempts, and puts it back as the manual says.
func (s *stage) failElement() error {
	name := "failing-" + s.language.name
	queue, value := "/examples/queue/"+name+"/", elementValue+strings.Repeat("x", requestBytesMax-5000)+"\n"
	for id, value := range map[string]string{bad: value, "huge": strings.Repeat("x", requestBytesMax-500)} {
		p := s.subject("put", name, id, value)
		if err := s.await(p); err != nil {
			return err
		}
		if isRefused := p.err != nil && strings.Contains(fmt.Sprint(p.stderr.all()), "too large"); isRefused != (id == "huge") {
			return fmt.Errorf("the put of %s ends with %v", id, p.err)
		}
	}
	const binary = "\xff\"$(a)\n"
	s.do(clientv3.OpPut(queue+"items/"+binary, binary))
	p := daemon(s.subject("work", name))
	if err := errors.Join(s.prints(p, "failed", 1), s.terminate(p)); err != nil {
		return err
	}
	s.sync()
	done, failed, cause := s.history.get(queue+"done/"+binary), s.history.get(queue+"failed/"+bad), s.history.get(queue+"errors/"+bad)
	if string(done.GetValue()) != binary || string(failed.GetValue()) != value || len(s.history.live(queue)) != 3 ||
		done.ModRevision > failed.ModRevision || cause.GetModRevision() != failed.ModRevision {
		return fmt.Errorf("the queue ends as %.100q", s.history.live(queue))
	}
	if text := string(cause.Value); !strings.Contains(text, "broken") && text != "exit status 9" {
		return fmt.Errorf("the error is %q", text)
	}
	// Each attempt but the last is followed by a claim with a lease of its own.
	if attempts, leases := slices.DeleteFunc(p.stdout.after("working"), func(id string) bool { return id != bad }),
		s.leasesUnder(queue+"claims/"+bad); len(attempts) != 5 || len(leases) < 5 {
		return fmt.Errorf("%d attempts with %d leases", len(attempts), len(leases))
	}
	back := exec.CommandContext(s.ctx, "bash", "-ec", page.Code(s.t, "jobs/queues.md", "/failed/", "demo", name, "id=1", "id='"+bad+"'"))
	back.Env = append(slices.Clone(s.env), "ETCDCTL_ENDPOINTS="+s.secure[0])
	out, err := back.CombinedOutput()
	if s.sync(); err != nil || string(s.history.get(queue+"items/"+bad).GetValue()) != value || len(s.history.live(queue)) != 2 {
		return fmt.Errorf("the element is not put back (%v): %s", err, out)
	}
	return nil
}

// stopWorker requires that a crash counts as an attempt and a clean stop does not, and that the backlog stays unread.
func (s *stage) stopWorker() error {
	const elements, size = 100, 30 << 10
	name := "stopped-" + s.language.name
	queue := "/examples/queue/" + name + "/"
	s.do(clientv3.OpPut(queue+"items/fatal", ""))
	s.do(clientv3.OpPut(queue+"attempts/fatal", "5"))
	s.do(clientv3.OpPut(queue+"items/pause", ""))
	for i := range elements {
		s.do(clientv3.OpPut(fmt.Sprint(queue, "items/", i), strings.Repeat("x", size)))
	}
	for _, attempts := range []string{"0", "1"} {
		p := daemon(s.subject("work", name))
		if err := s.prints(p, "working", 1); err != nil {
			return err
		}
		if attempts == "1" {
			p.mustRun = false
			s.killAll()
		} else if err := s.terminate(p); err != nil {
			return err
		}
		if s.sync(); p.stdout.after("working")[0] != "pause" || string(s.history.get(queue+"attempts/pause").GetValue()) != attempts {
			return fmt.Errorf("expected %s attempts, but got %v", attempts, s.history.get(queue+"attempts/pause"))
		}
	}
	if received := s.door.received.Load(); received > elements*size/2 || s.history.get(queue+"failed/fatal") == nil {
		return fmt.Errorf("the workers have received %d bytes, or have kept the element that crashed five of them", received)
	}
	return nil
}

// addLimitedUsers adds "stranger", who may do nothing, and "claimer", who may take locks and elements but store no result.
func (w *world) addLimitedUsers(languages []language) {
	writable := []string{"/examples/lock/", "/examples/leader/"}
	for _, l := range languages {
		for _, kind := range []string{"items", "claims", "attempts", "workers"} {
			writable = append(writable, "/examples/queue/denied-"+l.name+"/"+kind+"/")
		}
	}
	if err := w.once(w.t.Context(), func(ctx context.Context, c *clientv3.Client) (all error) {
		note := func(_ any, err error) { all = errors.Join(all, err) }
		note(c.UserAdd(ctx, "stranger", "secret"))
		note(c.UserAdd(ctx, "claimer", "secret"))
		note(c.RoleAdd(ctx, "claimer"))
		note(c.UserGrantRole(ctx, "claimer", "claimer"))
		note(c.RoleGrantPermission(ctx, "claimer", "/examples/", "/examples0", clientv3.PermissionType(clientv3.PermRead)))
		for _, prefix := range writable {
			note(c.RoleGrantPermission(ctx, "claimer", prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermWrite)))
		}
		return all
	}); err != nil {
		w.t.Fatal(err)
	}
}

// lackPermissions requires that each program ends at a refusal, and holds nothing afterwards.
func (s *stage) lackPermissions() error {
	name := "denied-" + s.language.name
	queue := "/examples/queue/" + name + "/"
	s.do(clientv3.OpPut(queue+"items/1", ""))
	for _, line := range []string{"claimer lock NAME a", "claimer leader NAME a", "claimer queue work NAME",
		"claimer discovery register NAME a", "stranger lock NAME a", "stranger leader NAME a", "stranger config NAME",
		"stranger discovery call NAME", "stranger queue put NAME 2 a", "stranger queue work NAME"} {
		words := strings.Fields(strings.Replace(line, "NAME", name, 1))
		s.jobName, s.settings = words[1], []string{"ETCDCTL_USER=" + words[0] + ":secret", "LEASE_TTL=600"}
		p := s.subject(words[2:]...)
		if err := s.await(p); err != nil {
			return err
		}
		if p.cmd.ProcessState.ExitCode() != 1 || !strings.Contains(fmt.Sprint(p.stderr.all()), "permission denied") ||
			len(p.stdout.after("lost")) > 0 {
			return fmt.Errorf("%s ends with %q (%v)", line, p.stdout.last(), p.err)
		}
	}
	s.sync()
	for _, kv := range s.history.live("/examples/") {
		if key := string(kv.Key); strings.Contains(key, name) && (kv.Lease != 0 || key == queue+"attempts/1" && string(kv.Value) != "0") {
			return fmt.Errorf("%v is left", kv)
		}
	}
	return nil
}
