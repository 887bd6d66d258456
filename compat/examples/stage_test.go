package examples

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// checkInterval is how often a waiting job is checked, so that a violation ends the wait.
const checkInterval = time.Second

// A stage is what one job in one language runs on. Only one goroutine uses it at a time.
type stage struct {
	*world
	name     string
	language language
	jobName  string
	job      job // nil on the stage of a crash
	door     *door
	ctx      context.Context // ends when the current step has taken too long
	programs []*program
	settings []string // variables that replace those of the world

	expected, failure error
}

func newStage(w *world, l language, jobName string) *stage {
	return &stage{world: w, name: l.name + "/" + jobName, language: l, jobName: jobName, door: newDoor(w.t, w.secure)}
}

func (s *stage) check() error {
	if s.job == nil {
		return nil
	}
	return s.job.check()
}

// subject starts the job's program in the stage's language, behind the door.
func (s *stage) subject(args ...string) *program {
	return s.run(&program{title: s.language.name}, s.language, s.door.addresses, args)
}

// rival starts the job's program in Go, with a direct connection.
func (s *stage) rival(args ...string) *program {
	return s.run(&program{title: "the rival"}, golang, s.secure, args)
}

func (s *stage) run(p *program, l language, addresses, args []string) *program {
	words := append(l.command(s.jobName), args...)
	p.title += fmt.Sprintf(" %q", args)
	p.cmd, p.exited = exec.Command(words[0], words[1:]...), make(chan struct{})
	p.cmd.Env = append(slices.Concat(s.env, s.settings), "ETCDCTL_ENDPOINTS="+s.scheme+strings.Join(addresses, ","+s.scheme))
	p.cmd.Stdout, p.cmd.Stderr, p.cmd.WaitDelay = &p.stdout, &p.stderr, leaseTTL
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	p.err = p.cmd.Start()
	go func() {
		if p.err == nil {
			p.err = p.cmd.Wait()
		}
		close(p.exited)
	}()
	s.programs = append(s.programs, p)
	return p
}

// daemon marks a program that must run until the test stops it.
func daemon(p *program) *program {
	p.mustRun = true
	return p
}

// until waits for a state.
func (s *stage) until(what string, is func() bool) error {
	for checked := time.Now(); !is(); time.Sleep(pollInterval) {
		for _, p := range s.programs {
			if p.mustRun && p.hasExited() {
				return fmt.Errorf("%s has ended (%v), before %s", p.title, p.err, what)
			}
		}
		if s.ctx.Err() != nil {
			return fmt.Errorf("gave up waiting until %s", what)
		}
		if time.Since(checked) > checkInterval {
			if err := s.check(); err != nil {
				return err
			}
			checked = time.Now()
		}
	}
	return nil
}

// repeat runs an attempt until it has the wanted outcome. A fault or a busy machine may spoil any single one.
func (s *stage) repeat(what string, attempt func() (bool, error)) error {
	for s.ctx.Err() == nil {
		if ok, err := attempt(); ok || err != nil {
			return err
		}
		if err := s.check(); err != nil {
			return err
		}
		time.Sleep(10 * pollInterval)
	}
	return fmt.Errorf("gave up trying that %s", what)
}

func (s *stage) await(p *program) error { return s.until(p.title+" exits", p.hasExited) }

// terminate sends SIGTERM to programs, and waits until they have exited.
func (s *stage) terminate(programs ...*program) error {
	for _, p := range programs {
		if p.mustRun && p.hasExited() {
			return fmt.Errorf("%s has ended by itself (%v)", p.title, p.err)
		}
		if p.mustRun = false; !p.hasExited() {
			_ = p.cmd.Process.Signal(syscall.SIGTERM)
		}
	}
	return s.until("SIGTERM has ended the programs", func() bool {
		return !slices.ContainsFunc(programs, func(p *program) bool { return !p.hasExited() })
	})
}

func (s *stage) terminateAll() error { return s.terminate(s.programs...) }

func (s *stage) killAll() {
	for _, p := range s.programs {
		if (p.mayHaveOrphans || !p.hasExited()) && p.cmd.Process != nil {
			p.mayHaveOrphans = false
			_ = syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL)
		}
		<-p.exited
	}
}

// printed returns the rest of each line of all programs that begins with a word.
func (s *stage) printed(word string) (rests []string) {
	for _, p := range s.programs {
		rests = append(rests, p.stdout.after(word)...)
	}
	return rests
}

// outputs shows the last lines of the first program and of the most recent ones.
func (s *stage) outputs() string {
	var text strings.Builder
	for i, p := range s.programs {
		if i > 0 && i < len(s.programs)-3 {
			continue
		}
		for _, stream := range []*output{&p.stdout, &p.stderr} {
			lines := stream.all()
			for _, line := range lines[max(0, len(lines)-5):] {
				fmt.Fprintf(&text, "%s: %.400s\n", p.title, line)
			}
		}
	}
	return text.String()
}

// A program is a process of an example.
type program struct {
	title          string
	cmd            *exec.Cmd
	stdout, stderr output
	mustRun        bool
	mayHaveOrphans bool
	exited         chan struct{}
	err            error // valid after the exit
}

func (p *program) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// An output collects the lines of a stream.
type output struct {
	onLine func(string)

	mu      sync.Mutex
	partial []byte
	lines   []string
}

func (o *output) Write(data []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.partial = append(o.partial, data...)
	for {
		line, rest, found := bytes.Cut(o.partial, []byte("\n"))
		if !found {
			return len(data), nil
		}
		if o.onLine != nil {
			o.onLine(string(line))
		}
		o.lines, o.partial = append(o.lines, string(line)), rest
	}
}

func (o *output) all() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lines
}

func (o *output) last() string {
	if lines := o.all(); len(lines) > 0 {
		return lines[len(lines)-1]
	}
	return ""
}

// after returns the rest of each line that begins with a word, without the quotes of a JSON string.
func (o *output) after(word string) (rests []string) {
	for _, line := range o.all() {
		if first, rest, _ := strings.Cut(line, " "); first == word {
			rests = append(rests, strings.Trim(rest, `"`))
		}
	}
	return rests
}
