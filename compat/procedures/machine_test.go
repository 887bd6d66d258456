package procedures

import (
	"context"
	"os"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"quorate/compat/harness"
)

// restartDelay is the time after which a supervisor starts a member again.
const restartDelay = 1500 * time.Millisecond

// settings are the part of a machine's service that steps edit.
type settings struct {
	program, list, token, state string
	isForced, isSupervised      bool
}

var defaultSettings = settings{program: "tested", list: "123", token: "first", state: "new"}

// edit applies a step, and reports whether it was an edit of the settings.
func (s *settings) edit(by step) bool {
	switch by.verb {
	case "program":
		s.program = by.argument
	case "list":
		s.list = by.argument
	case "token":
		s.token = by.argument
	case "state":
		s.state = by.argument
	case "force":
		s.isForced = by.argument == "on"
	case "supervise":
		s.isSupervised = true
	default:
		return false
	}
	return true
}

// A machine has one member, and a service that runs it.
type machine struct {
	settings
	*harness.Member
	id         string
	isWanted   bool     // the operator has started the member, and not stopped it
	missed     []string // the keys acknowledged since the member last answered a linearizable read
	connection *grpc.ClientConn
	cancel     func()          // tells the service not to start the member again
	service    context.Context // ends when the service will not start the member again
	starting   sync.Mutex
}

// retired has the members of finished runs, whose ports are used again.
var retired = make(chan *harness.Member, 1000)

func newMachine(id, dir string) (*machine, error) {
	m := &machine{settings: defaultSettings, id: id}
	select {
	case old := <-retired:
		m.Member = old.Successor(dir)
	default:
		m.Member = harness.NewMember(harness.Ours, dir)
	}
	m.Name, m.Bare, m.Env = "m"+id, true, []string{"ETCD_VERIFY="}
	m.service, m.cancel = context.WithCancel(context.Background())
	m.cancel()
	return m, os.MkdirAll(dir, 0o755)
}

// isActive reports whether the member runs, or its supervisor is about to start it.
func (m *machine) isActive() bool { return m.service.Err() == nil }

// start starts the service, and reports each exit of the member. A supervisor repeats the same command.
func (m *machine) start(kind harness.Kind, binary string, flags []string, report func(string)) (err error) {
	if m.isActive() {
		return nil
	}
	m.halt(true)
	m.Kind, m.Bin, m.Flags = kind, binary, flags
	m.connection, err = m.Dial(grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: pollInterval, Multiplier: 1, MaxDelay: pollInterval},
		MinConnectTimeout: patience,
	}))
	if err != nil {
		return err
	}
	if err := m.Spawn(); err != nil {
		return err
	}
	m.isWanted = true
	m.service, m.cancel = context.WithCancel(context.Background())
	go m.watch(m.service, m.cancel, m.isSupervised, report)
	return nil
}

func (m *machine) watch(service context.Context, cancel func(), isSupervised bool, report func(string)) {
	defer cancel()
	// Nothing is done for a service that has been halted.
	whileActive := func(action func()) {
		m.starting.Lock()
		defer m.starting.Unlock()
		if service.Err() == nil {
			action()
		}
	}
	for service.Err() == nil {
		<-m.Exited()
		whileActive(func() { report(m.ExitText()) })
		if !isSupervised {
			return
		}
		time.Sleep(restartDelay)
		whileActive(func() {
			if err := m.Spawn(); err != nil {
				panic(err)
			}
		})
	}
}

// halt ends the service and its member.
func (m *machine) halt(isKilled bool) {
	m.starting.Lock()
	m.cancel()
	m.starting.Unlock()
	m.isWanted = false
	if isKilled {
		m.Kill()
	} else {
		_ = m.Stop() // A member that has exited, or that had to be killed, is stopped too.
	}
}

// retire kills the member, and deletes all but its log.
func (m *machine) retire() {
	m.halt(true)
	_ = os.RemoveAll(m.Dir)
	_ = os.RemoveAll(m.backupDir())
	select {
	case retired <- m.Member:
	default:
	}
}

func (m *machine) backupDir() string { return m.Dir + ".backup" }
