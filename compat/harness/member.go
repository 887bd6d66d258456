package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// Kind says which product a member runs.
type Kind int

// Real and Ours are the two sides of every comparison: etcd 3.7 and Quorate. The other kinds serve as members of mixed
// clusters, and to create data directories of other releases.
const (
	Real Kind = iota
	Ours
	Real36
	Real35
	Real38
	Real34   // the last etcd release with the v2 API
	Released // the last release of Quorate
)

func (k Kind) String() string {
	switch k {
	case Real:
		return "etcd"
	case Real36:
		return "etcd-3.6"
	case Real35:
		return "etcd-3.5"
	case Real38:
		return "etcd-3.8"
	case Real34:
		return "etcd-3.4"
	case Released:
		return "quorate-" + ReleasedCommit
	}
	return "quorate"
}

// KindOf is the reverse of String.
func KindOf(name string) (Kind, error) {
	for _, k := range []Kind{Real, Ours, Real36, Real35, Real38, Real34, Released} {
		if k.String() == name {
			return k, nil
		}
	}
	return Real, fmt.Errorf("no product is called %q", name)
}

// HoldsVersion says whether a member of this kind keeps the version of its cluster below 3.7. When the
// last such member is gone, the version rises and that release cannot come back.
func (k Kind) HoldsVersion() bool { return k == Real35 || k == Real36 }

// Other returns Ours for Real, and Real for Ours.
func (k Kind) Other() Kind { return 1 - k }

// StartTimeout is the timeout for a started member to respond.
const StartTimeout = time.Minute

// StopTimeout is the timeout of a graceful shutdown.
const StopTimeout = 40 * time.Second

// Member is one server: a data directory, a pair of ports, and a process while it runs.
// Directory, name and ports stay the same when another Kind is started on them.
type Member struct {
	Kind  Kind
	Dir   string   // data directory
	Flags []string // additional flags
	Env   []string // additional environment variables
	Bin   string   // if set, the binary to run regardless of Kind
	Bare  bool     // pass only Flags; all other settings come from Env

	Name      string   // m1, unless a cluster names it
	Advertise string   // the advertised peer URL, if it differs from the listen URL
	Initial   string   // --initial-cluster, when there are other members
	Existing  bool     // the member joins an existing cluster
	Output    *os.File // if set, receives stdout and stderr
	Door      string   // if set, the address of a proxy through which clients connect
	Root      string   // root's password if authentication is enabled; the harness then logs in as root

	clientPort, peerPort int
	logPath              string
	foreign              bool // another product has used the data directory
	last                 Kind // the product that was started last, if any
	isUsed               bool

	mu         sync.Mutex
	cmd        *exec.Cmd
	exited     chan struct{} // closed when the process has exited
	conns      []*grpc.ClientConn
	sharedConn *grpc.ClientConn // reused for the harness's own requests to the member
	plain      *grpc.ClientConn
}

// NewMember prepares a member in dir, but does not start it.
func NewMember(kind Kind, dir string, flags ...string) *Member {
	return &Member{
		Kind:       kind,
		Name:       "m1",
		Dir:        filepath.Join(dir, "member.etcd"),
		Flags:      flags,
		clientPort: FreePort(),
		peerPort:   FreePort(),
		logPath:    filepath.Join(dir, "log"),
	}
}

// Clone is a stopped member with the same name and ports on another directory.
func (m *Member) Clone(kind Kind, dir string) *Member {
	return &Member{
		Kind: kind, Dir: dir, Flags: m.Flags, Env: m.Env,
		Name: m.Name, Advertise: m.Advertise, Initial: m.Initial, Existing: m.Existing,
		clientPort: m.clientPort, peerPort: m.peerPort,
		logPath: m.logPath,
		foreign: m.foreign, last: m.Kind, isUsed: true,
	}
}

// Successor prepares a new member in dir, with the ports of a member that will not run again. It is for tests that need
// more members than there are ports.
func (m *Member) Successor(dir string) *Member {
	next := &Member{Kind: m.Kind, Name: m.Name, clientPort: m.clientPort, peerPort: m.peerPort}
	next.Dir, next.logPath = filepath.Join(dir, "member.etcd"), filepath.Join(dir, "log")
	return next
}

// verify returns the value for ETCD_VERIFY. All checks together cut etcd's write rate to a sixth, so they run only in a
// full-size run, on directories that another product has used, and for etcd 3.5. Otherwise etcd only verifies its data
// directory at shutdown.
func (m *Member) verify() string {
	m.foreign = m.foreign || m.isUsed && m.last != m.Kind
	m.last, m.isUsed = m.Kind, true
	// etcd 3.5 accepts only the value "all".
	if Full() || m.foreign || m.Kind == Real35 {
		return "all"
	}
	return "storage_wal"
}

// Endpoint is host:port for clients.
func (m *Member) Endpoint() string { return fmt.Sprintf("127.0.0.1:%d", m.clientPort) }

// ClientURL is the advertised client URL.
func (m *Member) ClientURL() string { return "http://" + m.Endpoint() }

// PeerURL is the URL on which the member listens for peers.
func (m *Member) PeerURL() string { return fmt.Sprintf("http://127.0.0.1:%d", m.peerPort) }

// AdvertisedPeerURL is the URL at which other members reach this member.
func (m *Member) AdvertisedPeerURL() string {
	if m.Advertise != "" {
		return m.Advertise
	}
	return m.PeerURL()
}

// Args returns the member's command-line arguments.
func (m *Member) Args() []string {
	initial, state := m.Initial, "new"
	if initial == "" {
		initial = m.Name + "=" + m.AdvertisedPeerURL()
	}
	if m.Existing {
		state = "existing"
	}
	args := []string{
		"--name=" + m.Name, "--data-dir=" + m.Dir,
		"--listen-client-urls=" + m.ClientURL(), "--advertise-client-urls=" + m.ClientURL(),
		"--listen-peer-urls=" + m.PeerURL(), "--initial-advertise-peer-urls=" + m.AdvertisedPeerURL(),
		"--initial-cluster=" + initial, "--initial-cluster-state=" + state,
		"--log-level=info",
	}
	for _, flag := range m.Flags {
		if m.Kind == Real35 && strings.HasPrefix(flag, "--snapshot-catchup-entries") {
			flag = "--experimental-" + strings.TrimPrefix(flag, "--")
		}
		args = append(args, flag)
	}
	return args
}

// Spawn starts the process and does not wait for it to serve.
func (m *Member) Spawn() error {
	t, err := LoadTools()
	if err != nil {
		return err
	}
	bin := t.Etcd
	switch {
	case m.Bin != "":
		bin = m.Bin
	case m.Kind == Ours:
		bin = t.Ours
	case m.Kind == Real36:
		if bin, err = Etcd36(); err != nil {
			return err
		}
	case m.Kind == Real38:
		if bin, err = Etcd38(); err != nil {
			return err
		}
	case m.Kind == Real35:
		if bin, err = Etcd35(); err != nil {
			return err
		}
	case m.Kind == Real34:
		if bin, err = Etcd34(); err != nil {
			return err
		}
	case m.Kind == Released:
		if bin, err = ReleasedBinary(); err != nil {
			return err
		}
	}
	log, err := os.OpenFile(m.logPath, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	fmt.Fprintf(log, "--- %s\n", m.Kind)
	args := m.Args()
	if m.Bare {
		args = m.Flags
	}
	cmd := exec.Command(bin, args...)
	cmd.Stdout, cmd.Stderr = log, log
	if m.Output != nil {
		cmd.Stdout, cmd.Stderr = m.Output, m.Output
	}
	cmd.Env = append(CleanEnv(), "ETCD_VERIFY="+m.verify())
	cmd.Env = append(cmd.Env, m.Env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	collectPanics, err := watchForPanics(m.logPath)
	if err != nil {
		return err
	}
	// The process may dial at once, and the network resets a connection whose process it does not know yet.
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := cmd.Start(); err != nil {
		collectPanics()
		return err
	}
	exited := make(chan struct{})
	m.cmd, m.exited = cmd, exited
	go func() {
		_ = cmd.Wait()
		collectPanics()
		close(exited)
	}()
	return nil
}

// CleanEnv returns the environment without the variables that would change the defaults of etcd and its tools.
func CleanEnv() []string {
	var env []string
	for _, line := range os.Environ() {
		if !strings.HasPrefix(line, "ETCD_") && !strings.HasPrefix(line, "ETCDCTL_") && !strings.HasPrefix(line, "GOGC=") {
			env = append(env, line)
		}
	}
	return env
}

// Start starts the process and waits until it answers a linearizable read.
func (m *Member) Start() error {
	if err := m.Spawn(); err != nil {
		return err
	}
	if err := m.WaitReady(StartTimeout); err != nil {
		m.Kill()
		return fmt.Errorf("%s did not start: %w\n%s", m.Kind, err, m.LogTail(40))
	}
	return nil
}

// WaitReady waits until health is SERVING and a linearizable read succeeds, or until the process exits.
func (m *Member) WaitReady(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	ended := m.Exited()
	go func() {
		select {
		case <-ended:
			cancel()
		case <-ctx.Done():
		}
	}()
	conn, err := m.Plain()
	if err != nil {
		return err
	}
	_, err = healthpb.NewHealthClient(conn).
		Check(ctx, &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true))
	if err == nil {
		client := m.Client()
		defer client.Close()
		_, err = client.Get(ctx, "readiness-probe")
	}
	select {
	case <-ended:
		return fmt.Errorf("the process ended: %s", m.ExitText())
	default:
		return err
	}
}

// clientAddress returns the address to which clients connect.
func (m *Member) clientAddress() string {
	if m.Door != "" {
		return m.Door
	}
	return m.Endpoint()
}

// Dial opens a plain gRPC connection that retries quickly.
func (m *Member) Dial(options ...grpc.DialOption) (*grpc.ClientConn, error) {
	if m.Root != "" {
		options = append((&rootLogin{password: m.Root}).options(), options...)
	}
	options = append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(
			grpc.MaxCallRecvMsgSize(1<<31-1), grpc.MaxCallSendMsgSize(1<<31-1)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay: 5 * time.Millisecond, Multiplier: 1.5, MaxDelay: 50 * time.Millisecond},
			MinConnectTimeout: 5 * time.Second,
		}),
	}, options...)
	conn, err := grpc.NewClient("passthrough:///"+m.clientAddress(), options...)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	m.conns = append(m.conns, conn)
	m.mu.Unlock()
	return conn, nil
}

// userOf returns "root" if a password is given, and otherwise the empty string.
func userOf(password string) string {
	if password == "" {
		return ""
	}
	return "root"
}

// Client opens a real etcd client on the member.
func (m *Member) Client() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Username: userOf(m.Root), Password: m.Root,
		Endpoints:          []string{m.clientAddress()},
		DialTimeout:        10 * time.Second,
		Logger:             zap.NewNop(),
		BackoffWaitBetween: 5 * time.Millisecond,
	})
	if err != nil {
		panic(err) // only an invalid configuration fails here
	}
	return client
}

// Exited returns a channel that is closed when the process has exited.
func (m *Member) Exited() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.exited == nil {
		closed := make(chan struct{})
		close(closed)
		return closed
	}
	return m.exited
}

// Running reports whether the process is running.
func (m *Member) Running() bool {
	select {
	case <-m.Exited():
		return false
	default:
		return true
	}
}

// Pid is the process id, or 0.
func (m *Member) Pid() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cmd == nil || m.cmd.Process == nil {
		return 0
	}
	return m.cmd.Process.Pid
}

// ExitText describes the exit status, such as "exit status 1". It is only valid after the process has exited.
func (m *Member) ExitText() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cmd == nil || m.cmd.ProcessState == nil {
		return "not started"
	}
	return m.cmd.ProcessState.String()
}

// ExitCode is the exit code, -1 for a signal; only valid after Exited.
func (m *Member) ExitCode() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cmd == nil || m.cmd.ProcessState == nil {
		return -1
	}
	return m.cmd.ProcessState.ExitCode()
}

// Kill sends SIGKILL to the process and waits for it to exit.
func (m *Member) Kill() {
	m.closeConns()
	if pid := m.Pid(); pid != 0 && m.Running() {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	<-m.Exited()
}

// Stop sends SIGTERM to the process and waits for it to exit.
func (m *Member) Stop() error {
	m.closeConns()
	if !m.Running() {
		return errors.New("the member was not running: " + m.ExitText())
	}
	_ = syscall.Kill(m.Pid(), syscall.SIGTERM)
	select {
	case <-m.Exited():
		return nil
	case <-time.After(StopTimeout):
		m.Kill()
		return fmt.Errorf("%s ignored SIGTERM for %s\n%s", m.Kind, StopTimeout, m.LogTail(20))
	}
}

// Plain returns a reusable connection without credentials.
func (m *Member) Plain() (*grpc.ClientConn, error) {
	m.mu.Lock()
	conn := m.plain
	m.mu.Unlock()
	if conn != nil {
		return conn, nil
	}
	bare := m.Clone(m.Kind, m.Dir)
	conn, err := bare.Dial()
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.conns = append(m.conns, conn)
	m.plain = conn
	return conn, nil
}

// Reconnect drops the shared connection, so that the next request opens a new one.
func (m *Member) Reconnect() {
	m.mu.Lock()
	m.sharedConn = nil
	m.mu.Unlock()
}

// shared returns the connection that the harness reuses for its own requests.
func (m *Member) shared() (*grpc.ClientConn, error) {
	m.mu.Lock()
	conn := m.sharedConn
	m.mu.Unlock()
	if conn != nil {
		return conn, nil
	}
	conn, err := m.Dial()
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	m.sharedConn = conn
	m.mu.Unlock()
	return conn, nil
}

func (m *Member) closeConns() {
	m.mu.Lock()
	conns := m.conns
	m.conns, m.sharedConn, m.plain = nil, nil, nil
	m.mu.Unlock()
	for _, conn := range conns {
		conn.Close()
	}
}

// Log returns the member's log output from all of its starts.
func (m *Member) Log() string {
	text, err := os.ReadFile(m.logPath)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// LastLog returns the member's log output since its last start.
func (m *Member) LastLog() string {
	log := m.Log()
	if at := strings.LastIndex(log, "\n--- "); at >= 0 {
		log = log[at+1:]
	}
	if at := strings.IndexByte(log, '\n'); at >= 0 && strings.HasPrefix(log, "--- ") {
		log = log[at+1:]
	}
	return log
}

// LogTail returns the last n lines of the log, preceded by earlier lines that report a crash.
func (m *Member) LogTail(n int) string {
	lines := strings.Split(strings.TrimRight(m.Log(), "\n"), "\n")
	from := max(0, len(lines)-n)
	var ends []string
	for _, line := range lines[:from] {
		if strings.HasPrefix(line, "panic:") || strings.Contains(line, `"level":"panic"`) ||
			strings.Contains(line, `"level":"fatal"`) || strings.Contains(line, "panicked at") {
			ends = append(ends, line)
		}
	}
	return strings.Join(append(ends[:min(3, len(ends))], lines[from:]...), "\n")
}

// Memory returns the current and the peak resident memory of the process, in MiB.
func (m *Member) Memory() (now, peak int, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.Pid()))
	if err != nil {
		return 0, 0, err
	}
	for _, line := range strings.Split(string(text), "\n") {
		var kib int
		if n, _ := fmt.Sscanf(line, "VmRSS: %d kB", &kib); n == 1 {
			now = kib >> 10
		}
		if n, _ := fmt.Sscanf(line, "VmHWM: %d kB", &kib); n == 1 {
			peak = kib >> 10
		}
	}
	return now, peak, nil
}

// ForgetPeak resets the peak that Memory reports.
func (m *Member) ForgetPeak() error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", m.Pid()), []byte("5"), 0)
}
