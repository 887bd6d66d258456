package procedures

import (
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

// A subject is what the machines with the program "tested" run.
type subject struct {
	name    string
	kind    harness.Kind
	binary  string
	flags   []string
	utility []string // the command that restores snapshots
}

func etcd(t *testing.T) subject {
	tools := expect.ResultOf(harness.LoadTools())(t)
	return subject{"etcd", harness.Real, tools.Etcd, nil, []string{tools.Etcdutl}}
}

func quorate(t *testing.T) subject {
	binary := expect.ResultOf(harness.LoadTools())(t).Ours
	return subject{"quorate", harness.Ours, binary, nil, []string{binary, "utl"}}
}

func autoJoin(name, binary string) subject {
	return subject{name, harness.Ours, binary, []string{"--auto-join"}, []string{binary, "utl"}}
}

// A run plays a procedure on one subject. As an operator does, it goes on after a step that has failed.
type run struct {
	t        *testing.T
	subject  subject
	dir      string
	machines map[string]*machine
	journal  *log.Logger
	isDown   bool // no member answered the last wait
	writes   int
	owed     []string // the acknowledged keys that the operator has not given up
	saved    []string // those of the last snapshot or backup
}

// logDir returns a directory for the logs of a test's runs, which is kept if the test fails.
func logDir(t *testing.T) string {
	// The name is short, because the path of a member's local socket has a limit.
	dir := expect.ResultOf(os.MkdirTemp("", fmt.Sprintf("procedure-%.14s-", filepath.Base(t.Name()))))(t)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("the logs are in", dir)
		} else {
			os.RemoveAll(dir)
		}
	})
	return dir
}

// withRun prepares the machines of a run, and stops them when use returns.
func withRun(t *testing.T, logs string, s subject, use func(*run)) {
	r := &run{t: t, subject: s, dir: expect.ResultOf(os.MkdirTemp(logs, s.name+"-"))(t), machines: map[string]*machine{}}
	journal := expect.ResultOf(os.Create(filepath.Join(r.dir, "journal")))(t)
	defer journal.Close()
	r.journal = log.New(journal, "", log.Lmicroseconds|log.LUTC)
	for id := range strings.SplitSeq(allMachines, "") {
		m := expect.ResultOf(newMachine(id, filepath.Join(r.dir, "m"+id)))(t)
		defer m.retire()
		r.machines[id] = m
		r.journal.Println(m.Name, "has the peer URL", m.PeerURL())
	}
	use(r)
}

func (r *run) play(p procedure) {
	for _, s := range p {
		r.journal.Println(s)
		if err := r.do(s); err != nil {
			r.journal.Println("  failed:", err)
		}
	}
}

func (r *run) do(s step) (err error) {
	switch s.verb {
	case "wait":
		return r.wait(s.machines)
	case "pause":
		time.Sleep(expect.ResultOf(time.ParseDuration(s.argument))(r.t))
	case "forget":
		r.owed = slices.DeleteFunc(r.owed, func(key string) bool {
			return s.argument == "all" || !slices.Contains(r.saved, key)
		})
	}
	for id := range strings.SplitSeq(s.machines, "") {
		if m := r.machines[id]; m != nil && !m.edit(s) {
			err = errors.Join(err, r.doOn(m, s))
		}
	}
	return err
}

func (r *run) doOn(m *machine, s step) error {
	switch s.verb {
	case "start":
		r.start(m)
	case "stop", "kill":
		m.halt(s.verb == "kill")
	case "stall":
		return r.stall(m, r.machines[s.argument])
	case "add", "invite", "remove":
		if s.verb != "invite" || !slices.Contains(r.programOf(m).flags, "--auto-join") {
			return r.machines[s.argument].setMember(m.PeerURL(), s.verb != "remove")
		}
	case "write":
		return r.write(m)
	case "choose":
		// docs/guarantees.md assumes that the history of a forced member "may lack the latest writes".
		if len(m.missed) > 0 {
			r.t.Logf("%s: the survivor %s has missed %v", r.subject.name, m.Name, m.missed)
		}
		r.owed = slices.DeleteFunc(r.owed, func(key string) bool { return slices.Contains(m.missed, key) })
	case "save":
		if err := m.saveSnapshot(r.snapshot()); err != nil {
			return err
		}
		r.saved = slices.Clone(r.owed)
	default:
		if m.isWanted {
			r.t.Fatalf("%s: the procedure has not stopped %s", s, m.Name)
		}
		return r.changeDirectory(m, s)
	}
	return nil
}

func (r *run) changeDirectory(m *machine, s step) error {
	switch s.verb {
	case "wipe":
		return os.RemoveAll(m.Dir)
	case "copy":
		moved := m.Dir + ".old"
		defer os.RemoveAll(moved)
		err := errors.Join(os.Rename(m.Dir, moved), replaceByCopy(m.Dir, moved))
		if s.argument == "without-tmp" {
			err = errors.Join(err, command("find", m.Dir, "-depth", "-name", "*.tmp", "-exec", "rm", "-r", "{}", "+"))
		}
		return err
	case "backup":
		r.saved = slices.Clone(r.owed)
		return replaceByCopy(m.backupDir(), m.Dir)
	case "revert":
		return replaceByCopy(m.Dir, m.backupDir())
	case "clone":
		return replaceByCopy(m.Dir, r.machines[s.argument].backupDir())
	}
	words := slices.Concat(r.restoreTool(s.argument), []string{"snapshot", "restore", r.snapshot()}, r.identity(m))
	if s.argument == "tested" {
		words = append(words, "--bump-revision=0") // a procedure may restore its other machines with etcd's tools
	}
	return errors.Join(os.RemoveAll(m.Dir), command(words...))
}

func (r *run) restoreTool(name string) []string {
	switch name {
	case "etcdutl":
		return etcd(r.t).utility
	case "etcdctl-3.4":
		return []string{filepath.Join(filepath.Dir(expect.ResultOf(harness.Etcd34())(r.t)), "etcdctl")}
	}
	return r.subject.utility
}

func (r *run) snapshot() string { return filepath.Join(r.dir, "snapshot.db") }

// identity returns the flags that a start and a restore have in common.
func (r *run) identity(m *machine) []string {
	var list []string
	for id := range strings.SplitSeq(m.list, "") {
		list = append(list, r.machines[id].Name+"="+r.machines[id].PeerURL())
	}
	return []string{
		"--name=" + m.Name, "--data-dir=" + m.Dir, "--initial-advertise-peer-urls=" + m.PeerURL(),
		"--initial-cluster=" + strings.Join(list, ","), "--initial-cluster-token=" + m.token,
	}
}

func (r *run) programOf(m *machine) subject {
	if m.program == "etcd" {
		return etcd(r.t)
	}
	return r.subject
}

func (r *run) start(m *machine) {
	s := r.programOf(m)
	flags := slices.Concat(r.identity(m), s.flags, []string{
		"--listen-peer-urls=" + m.PeerURL(), "--listen-client-urls=" + m.ClientURL(), "--advertise-client-urls=" + m.ClientURL(),
		"--initial-cluster-state=" + m.state, fmt.Sprint("--force-new-cluster=", m.isForced),
		"--heartbeat-interval=100", fmt.Sprint("--election-timeout=", electionTimeout.Milliseconds()),
	})
	report := func(exit string) { r.journal.Println(" ", m.Name, "ended:", exit) }
	expect.Succeeds(r.t)(nil, m.start(s.kind, s.binary, flags, report))
}

func (r *run) stall(m, trigger *machine) error {
	for deadline := time.Now().Add(patience); trigger.isActive() && time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if logs, _ := filepath.Glob(filepath.Join(trigger.Dir, "member", "wal*")); logs != nil {
			break
		}
	}
	if !m.Running() {
		return errNotRunning
	}
	pid := m.Pid()
	err := syscall.Kill(pid, syscall.SIGSTOP)
	time.Sleep(time.Second)
	return errors.Join(err, syscall.Kill(pid, syscall.SIGCONT))
}

// write puts a new key. A forced start of etcd drops the entries that its member does not know to be committed.
// So a second write follows, with which the members store that the first one is committed.
func (r *run) write(m *machine) error {
	r.writes++
	key := fmt.Sprint(keyPrefix, r.writes)
	if err := m.put(key); err != nil {
		return err
	}
	r.owed = append(r.owed, key)
	for _, other := range r.machines {
		if other != m {
			other.missed = append(other.missed, key)
		}
	}
	r.await(allMachines, 0)
	err := m.put("filler")
	r.await(allMachines, 0)
	return err
}

// wait is the step of that name. The operator has less patience with a cluster that was already down.
func (r *run) wait(machines string) error {
	limit := patience
	if r.isDown {
		limit = shortPatience
	}
	answered := r.await(machines, limit)
	if r.isDown = answered == "" && r.await(allMachines, 0) == ""; answered != machines {
		return fmt.Errorf("no answer from %s", without(machines, answered))
	}
	return nil
}

// await waits until each of the machines has answered a linearizable read, and returns those that have.
func (r *run) await(machines string, limit time.Duration) string {
	return r.each(machines, func(m *machine) error {
		_, err := m.keys(limit)
		if err == nil {
			m.missed = nil
		}
		return err
	})
}

// each acts on all the machines at once, and returns those on which the action has succeeded.
func (r *run) each(machines string, action func(*machine) error) string {
	var group sync.WaitGroup
	succeeded := make([]string, len(machines))
	for at, id := range strings.Split(machines, "") {
		group.Go(func() {
			if action(r.machines[id]) == nil {
				succeeded[at] = id
			}
		})
	}
	group.Wait()
	return strings.Join(succeeded, "")
}

func replaceByCopy(target, source string) error {
	return errors.Join(os.RemoveAll(target), command("cp", "-a", "--sparse=always", source, target))
}

func command(words ...string) error {
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Env = harness.CleanEnv()
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", words[0], err, out)
	}
	return nil
}
