package api

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
	"go.etcd.io/etcd/client/v3/naming/endpoints"

	"quorate/compat/harness"
)

// recipeFixture is a member with a Go client, against which the Rust examples run.
type recipeFixture struct {
	*testing.T
	m      *harness.Member
	client *clientv3.Client
}

// example is the running process of a Rust example.
type example struct {
	p     *recipeFixture
	name  string
	cmd   *exec.Cmd
	in    io.WriteCloser
	lines chan string
}

func (p *recipeFixture) rust(name string, words ...string) *example {
	p.Helper()
	bin, err := harness.RustExample(name)
	p.must(err)
	cmd := exec.Command(bin, append(words, "--endpoints", p.m.Endpoint())...)
	cmd.Env, cmd.Stderr = harness.CleanEnv(), os.Stderr
	in, err := cmd.StdinPipe()
	p.must(err)
	out, err := cmd.StdoutPipe()
	p.must(err)
	p.must(cmd.Start())
	e := &example{p, name, cmd, in, make(chan string, 100)}
	go func() {
		for scanner := bufio.NewScanner(out); scanner.Scan(); {
			e.lines <- scanner.Text()
		}
		close(e.lines)
	}()
	p.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	return e
}

// expectLine waits for the next line of output, and requires it to begin with want.
func (e *example) expectLine(want string) {
	e.p.Helper()
	select {
	case line, ok := <-e.lines:
		if !ok || !strings.HasPrefix(line, want) {
			e.p.Fatalf("%s printed %q, expected %q", e.name, line, want)
		}
	case <-time.After(60 * time.Second):
		e.p.Fatalf("%s never printed %q", e.name, want)
	}
}

func (e *example) isSilent() {
	e.p.Helper()
	select {
	case line := <-e.lines:
		e.p.Fatalf("%s should have blocked, but printed %q", e.name, line)
	default:
	}
}

// writeLine writes a line to the example's standard input.
func (e *example) writeLine(line string) {
	_, err := io.WriteString(e.in, line+"\n")
	e.p.must(err)
}

// ends closes the example's input, and waits for the process to exit.
func (e *example) ends() {
	e.p.Helper()
	_ = e.in.Close()
	for line := range e.lines {
		e.p.Logf("%s: %s", e.name, line)
	}
	e.p.must(e.cmd.Wait())
}

func (p *recipeFixture) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

// session opens a session, which stands for one Go process in the test.
func (p *recipeFixture) session() *concurrency.Session {
	s, err := concurrency.NewSession(p.client, concurrency.WithTTL(60))
	p.must(err)
	return s
}

// waitForKeys waits until the given number of keys exist under a prefix.
func (p *recipeFixture) waitForKeys(prefix string, count int64) {
	p.Helper()
	for deadline := time.Now().Add(60 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		r, err := p.client.Get(p.Context(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		p.must(err)
		if r.Count == count {
			return
		}
		if time.Now().After(deadline) {
			p.Fatalf("%d keys under %q, not %d", r.Count, prefix, count)
		}
	}
}

// later starts a blocking Go call in the background, and returns a function that waits for it.
func (p *recipeFixture) later(work func() error) func() {
	done := make(chan error, 1)
	go func() { done <- work() }()
	return func() {
		p.Helper()
		select {
		case err := <-done:
			p.must(err)
		case <-time.After(60 * time.Second):
			p.Fatal("the Go call is still blocked")
		}
	}
}

// TestRustRecipesInteroperateWithGo lets Go and Rust processes share locks, elections, queues, barriers and services,
// on etcd 3.5, etcd 3.7 and Quorate.
func TestRustRecipesInteroperateWithGo(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range append(harness.Draw(t, 1, harness.Real35, harness.Real), harness.Ours) {
		m := harness.Launch(t, kind)
		client := m.Client()
		for _, one := range []struct {
			name string
			run  func(*recipeFixture)
		}{
			{"lock", sharedLock}, {"election", sharedElection}, {"queue", sharedQueue},
			{"priority queue", sharedPriorityQueue}, {"barrier", sharedBarrier},
			{"double barrier", sharedDoubleBarrier}, {"read-write lock", sharedRWMutex}, {"service", sharedService},
			{"conditional queue", sharedConditionalQueue},
		} {
			t.Run(fmt.Sprint(kind, "/", one.name), func(t *testing.T) { one.run(&recipeFixture{t, m, client}) })
		}
	}
}

// TestRustRecipesSurviveMemberKill kills the member while Rust processes increment and watch a counter. Each increment
// must be applied once, and the watcher must see every number in order.
func TestRustRecipesSurviveMemberKill(t *testing.T) {
	harness.Parallel(t)
	counter, err := harness.RustExample("counter")
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		t.Run(kind.String(), func(t *testing.T) {
			const workers, rounds, kills = 4, 8, 3
			p := &recipeFixture{T: t, m: harness.Launch(t, kind)}
			listener := p.rust("topic", "hits")
			listener.expectLine("listening")
			counted := make(chan error, workers)
			for range workers {
				go func() {
					for range rounds {
						words := []string{"hits", "1", "--endpoints", p.m.Endpoint()}
						if out, err := exec.Command(counter, words...).CombinedOutput(); err != nil {
							counted <- fmt.Errorf("%w: %s", err, out)
							return
						}
					}
					counted <- nil
				}()
			}
			for i := range workers * rounds {
				listener.expectLine(fmt.Sprint(i + 1))
				if i%8 == 4 && i/8 < kills {
					p.m.Kill()
					harness.MustStart(t, p.m)
				}
			}
			for range workers {
				p.must(<-counted)
			}
			listener.isSilent()
		})
	}
}

func sharedLock(p *recipeFixture) {
	first, last := concurrency.NewMutex(p.session(), "l"), concurrency.NewMutex(p.session(), "l")
	p.must(first.Lock(p.Context()))
	rust := p.rust("lock", "l")
	p.waitForKeys("l/", 2)
	locked := p.later(func() error { return last.Lock(p.Context()) })
	p.waitForKeys("l/", 3)
	rust.isSilent()
	p.must(first.Unlock(p.Context()))
	rust.expectLine("locked, token ")
	if err := first.TryLock(p.Context()); err != concurrency.ErrLocked {
		p.Fatalf("the Go client acquired a lock that the Rust process holds: %v", err)
	}
	rust.writeLine("")
	rust.expectLine("unlocked")
	locked()
	p.must(last.Unlock(p.Context()))
	rust.ends()
	p.waitForKeys("l/", 0)
}

func sharedElection(p *recipeFixture) {
	rust := p.rust("election", "e", "one")
	rust.expectLine("elected")
	ctx, cancel := context.WithCancel(p.Context())
	defer cancel()
	candidate := concurrency.NewElection(p.session(), "e")
	observed := candidate.Observe(ctx)
	sees := func(want string) {
		p.Helper()
		select {
		case r := <-observed:
			if string(r.Kvs[0].Value) != want {
				p.Fatalf("Go sees %q, not %q", r.Kvs[0].Value, want)
			}
		case <-time.After(60 * time.Second):
			p.Fatalf("Go does not see %q", want)
		}
	}
	sees("one")
	rust.writeLine("two")
	rust.expectLine("proclaimed")
	sees("two")
	elected := p.later(func() error { return candidate.Campaign(p.Context(), "three") })
	p.waitForKeys("e/", 2)
	observer := p.rust("election", "e")
	observer.expectLine("two")
	rust.ends()
	elected()
	observer.expectLine("three")
	sees("three")
	p.must(candidate.Proclaim(p.Context(), "four"))
	observer.expectLine("four")
	p.must(candidate.Resign(p.Context()))
}

// sharedConditionalQueue lets Go fill a queue and hold a barrier, while Rust consumers wait for their conditions.
func sharedConditionalQueue(p *recipeFixture) {
	queue, task := recipe.NewQueue(p.client, "cq"), recipe.NewBarrier(p.client, "cq-task")
	p.must(task.Hold())
	p.must(queue.Enqueue("a"))
	rust := p.rust("conditional_queue", "cq", "absent=cq-task", "take", "1")
	time.Sleep(200 * time.Millisecond)
	rust.isSilent()
	p.must(task.Release())
	rust.expectLine("a")
	rust.ends()

	p.must(queue.Enqueue("b"))
	rust = p.rust("conditional_queue", "cq", "count=2", "take", "2")
	time.Sleep(200 * time.Millisecond)
	rust.isSilent()
	p.must(queue.Enqueue("c"))
	rust.expectLine("b")
	rust.expectLine("c")
	rust.ends()
}

func sharedQueue(p *recipeFixture) {
	queue := recipe.NewQueue(p.client, "q")
	dequeues := func(want string) {
		p.Helper()
		if got, err := queue.Dequeue(); err != nil || got != want {
			p.Fatalf("Go takes %q, not %q (%v)", got, want, err)
		}
	}
	p.must(queue.Enqueue("a"))
	p.rust("queue", "q", "put", "b", "c").ends()
	p.must(queue.Enqueue("d"))
	dequeues("a")
	rust := p.rust("queue", "q", "take", "2")
	rust.expectLine("b")
	rust.expectLine("c")
	rust.ends()
	dequeues("d")
	// A waiting consumer must be woken by a producer in the other language.
	rust = p.rust("queue", "q", "take", "1")
	p.must(queue.Enqueue("e"))
	rust.expectLine("e")
	rust.ends()
	taken := p.later(func() error { dequeues("f"); return nil })
	p.rust("queue", "q", "put", "f").ends()
	taken()
	p.waitForKeys("q/", 0)
	p.waitForKeys("__q/", 0)
}

func sharedPriorityQueue(p *recipeFixture) {
	queue := recipe.NewPriorityQueue(p.client, "p")
	p.must(queue.Enqueue("low", 900))
	p.rust("priority_queue", "p", "put", "5", "middle").ends()
	p.must(queue.Enqueue("later", 5))
	p.rust("priority_queue", "p", "put", "5", "last").ends()
	p.must(queue.Enqueue("high", 1))
	rust := p.rust("priority_queue", "p", "take", "2")
	rust.expectLine("high")
	rust.expectLine("middle")
	rust.ends()
	if got, err := queue.Dequeue(); err != nil || got != "later" {
		p.Fatalf("Go takes %q (%v)", got, err)
	}
	rust = p.rust("priority_queue", "p", "take", "2")
	rust.expectLine("last")
	rust.expectLine("low")
	rust.ends()
	p.waitForKeys("p/", 0)
}

func sharedBarrier(p *recipeFixture) {
	barrier := recipe.NewBarrier(p.client, "b")
	p.must(barrier.Hold())
	rust := p.rust("barrier", "b", "wait")
	rust.isSilent()
	p.must(barrier.Release())
	rust.expectLine("wait: done")
	rust.ends()
	p.rust("barrier", "b", "hold").ends()
	if err := barrier.Hold(); err != recipe.ErrKeyExists {
		p.Fatalf("Go holds the barrier that Rust holds: %v", err)
	}
	waited := p.later(barrier.Wait)
	p.rust("barrier", "b", "release").ends()
	waited()
}

func sharedDoubleBarrier(p *recipeFixture) {
	for _, isRustFirst := range []bool{true, false} {
		barrier := recipe.NewDoubleBarrier(p.session(), "d", 3)
		other := recipe.NewDoubleBarrier(p.session(), "d", 3)
		var rust *example
		if isRustFirst {
			rust = p.rust("double_barrier", "d", "3")
			p.waitForKeys("d/waiters", 1)
		}
		entered := p.later(barrier.Enter)
		p.waitForKeys("d/waiters", map[bool]int64{true: 2, false: 1}[isRustFirst])
		alsoEntered := p.later(other.Enter)
		if !isRustFirst {
			p.waitForKeys("d/waiters", 2)
			rust = p.rust("double_barrier", "d", "3")
		}
		entered()
		alsoEntered()
		rust.expectLine("all are here")
		left := p.later(barrier.Leave)
		rust.isSilent()
		rust.writeLine("")
		alsoLeft := p.later(other.Leave)
		left()
		alsoLeft()
		rust.expectLine("all have left")
		rust.ends()
		p.waitForKeys("d/waiters", 0)
	}
}

func sharedRWMutex(p *recipeFixture) {
	reader, writer := recipe.NewRWMutex(p.session(), "rw"), recipe.NewRWMutex(p.session(), "rw")
	p.must(reader.RLock())
	rust := p.rust("rwlock", "rw", "read")
	rust.expectLine("reading")
	locked := p.later(writer.Lock)
	p.waitForKeys("rw/", 3)
	late := p.rust("rwlock", "rw", "write")
	p.waitForKeys("rw/", 4)
	p.must(reader.RUnlock())
	rust.writeLine("")
	locked()
	late.isSilent()
	p.must(writer.Unlock())
	late.expectLine("writing")
	late.ends()
	rust.ends()
}

func sharedService(p *recipeFixture) {
	manager, err := endpoints.NewManager(p.client, "svc")
	p.must(err)
	rust := p.rust("service", "svc")
	rust.expectLine("[]")
	metadata := map[string]any{"zone": "<a>"}
	p.must(manager.AddEndpoint(p.Context(), "svc/1", endpoints.Endpoint{Addr: "go:1", Metadata: metadata}))
	rust.expectLine("[go:1]")
	offers := p.rust("service", "svc", "rust:2")
	offers.expectLine("registered")
	rust.expectLine("[go:1 rust:2]")
	all, err := manager.List(p.Context())
	p.must(err)
	var addresses []string
	for _, one := range all {
		addresses = append(addresses, one.Addr)
	}
	if slices.Sort(addresses); !slices.Equal(addresses, []string{"go:1", "rust:2"}) {
		p.Fatalf("Go finds %v", addresses)
	}
	p.must(manager.DeleteEndpoint(p.Context(), "svc/1"))
	rust.expectLine("[rust:2]")
	offers.ends()
	rust.expectLine("[]")
}
