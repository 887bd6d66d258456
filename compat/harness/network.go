package harness

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Link describes the faults that affect the traffic from one member to another.
type Link struct {
	Cut    bool          // existing and new connections are closed
	Hold   bool          // data is silently held back until the link recovers
	Delay  time.Duration // added latency
	Jitter time.Duration // further latency for half of the chunks; later chunks do not overtake them
	Loss   float64       // the share of chunks that wait for a retransmission; rarely a connection breaks
	Rate   int           // bytes a second, if not 0
}

// With TCP, a lost packet causes a pause, and occasionally a broken connection.
const (
	retransmission = 200 * time.Millisecond
	breaksPerLoss  = 0.02
)

const (
	chunkBytes  = 32 << 10
	chunksAhead = 256 // the limit of chunks in flight on one connection
)

// poison is a frame to inject into the next streams between two members.
type poison struct {
	frame []byte
	left  int // the number of streams that still get the frame
}

// peerPort is the address at which the proxy listens for a member.
type peerPort struct {
	listener net.Listener // closed while refusals is above 0
	refusals int
}

// Network is a proxy between the members of a cluster: each member advertises a peer URL on which the proxy listens.
// The proxy identifies the dialing member by the process that owns the other end of the connection, so each ordered
// pair of members can have its own faults.
//
// The proxy accepts a connection over a cut link or to a stopped member, and then resets it. Only Refuse makes a port
// behave like that of a process that has exited.
type Network struct {
	mu      sync.Mutex
	changed chan struct{} // closed and replaced at each change
	links   map[[2]*Member]Link
	poisons map[[2]*Member]*poison
	members []*Member
	pipes   map[*pipe]struct{}
	ports   map[*Member]*peerPort
	closed  bool
	seed    *rand.Rand
}

// NewNetwork creates a network without faults.
func NewNetwork(seed int64) *Network {
	return &Network{
		changed: make(chan struct{}), links: map[[2]*Member]Link{},
		poisons: map[[2]*Member]*poison{}, pipes: map[*pipe]struct{}{},
		ports: map[*Member]*peerPort{}, seed: rand.New(rand.NewSource(seed)),
	}
}

// Attach gives a member, not started yet, an address in the network.
func (n *Network) Attach(m *Member) error {
	door, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", FreePort()))
	if err != nil {
		return err
	}
	m.Advertise = "http://" + door.Addr().String()
	n.mu.Lock()
	n.members = append(n.members, m)
	n.ports[m] = &peerPort{listener: door}
	n.mu.Unlock()
	go n.serve(m, door)
	return nil
}

// Refuse makes the peer port of a member refuse new connections from all members, until accept is called. Existing
// connections are not affected. Refusals may overlap.
func (n *Network) Refuse(m *Member) (accept func() error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	port := n.ports[m]
	port.refusals++
	stopListening(port.listener)
	return func() error {
		n.mu.Lock()
		defer n.mu.Unlock()
		if port.refusals--; port.refusals > 0 || n.closed {
			return nil
		}
		listener, err := net.Listen("tcp", port.listener.Addr().String())
		if err != nil {
			return err
		}
		port.listener = listener
		go n.serve(m, listener)
		return nil
	}
}

// Set sets the faults of the traffic from one member to another.
func (n *Network) Set(from, to *Member, link Link) {
	n.change(func() { n.links[[2]*Member{from, to}] = link })
}

// Isolate sets all links from and to a member.
func (n *Network) Isolate(m *Member, link Link) {
	n.change(func() {
		for _, other := range n.members {
			n.links[[2]*Member{m, other}], n.links[[2]*Member{other, m}] = link, link
		}
	})
}

// All sets all links.
func (n *Network) All(link Link) {
	n.change(func() {
		for _, from := range n.members {
			for _, to := range n.members {
				n.links[[2]*Member{from, to}] = link
			}
		}
	})
}

// Deaden makes all current connections of a member half-open for good: their data is lost, and neither side learns when
// the other closes its end. New connections are not affected.
func (n *Network) Deaden(m *Member) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for p := range n.pipes {
		if p.near == m || p.far == m {
			p.dead.Store(true)
		}
	}
}

// Poison puts a frame at the start of the next streams on which one member sends to another, as if
// the sender had written it.
func (n *Network) Poison(from, to *Member, frame []byte, streams int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.poisons[[2]*Member{from, to}] = &poison{frame, streams}
}

// Poisoned returns how many streams have yet to receive the frame given to Poison.
func (n *Network) Poisoned(from, to *Member) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.poisons[[2]*Member{from, to}]; p != nil {
		return p.left
	}
	return 0
}

// injectPoison injects the poison frame after the header of a streaming response, whose body has no known length.
func (n *Network) injectPoison(from, to *Member, answer []byte) []byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.poisons[[2]*Member{from, to}]
	if p == nil || p.left == 0 || !bytes.HasPrefix(answer, []byte("HTTP/1.1 200")) {
		return answer
	}
	header, rest, whole := bytes.Cut(answer, []byte("\r\n\r\n"))
	lower := bytes.ToLower(header)
	if !whole || !bytes.Contains(lower, []byte("transfer-encoding: chunked")) ||
		!bytes.Contains(lower, []byte("x-server-version")) { // only stream responses have this header
		return answer
	}
	p.left--
	return slices.Concat(header, []byte("\r\n\r\n"),
		fmt.Appendf(nil, "%x\r\n", len(p.frame)), p.frame, []byte("\r\n"), rest)
}

// Heal removes the faults of all links.
func (n *Network) Heal() { n.change(func() { clear(n.links) }) }

// Close closes all connections.
func (n *Network) Close() {
	n.change(func() {
		n.closed = true
		for _, port := range n.ports {
			port.listener.Close()
		}
	})
}

func (n *Network) change(how func()) {
	n.mu.Lock()
	how()
	close(n.changed)
	n.changed = make(chan struct{})
	var broken []*pipe
	for p := range n.pipes {
		if n.closed || n.links[[2]*Member{p.near, p.far}].Cut || n.links[[2]*Member{p.far, p.near}].Cut {
			broken = append(broken, p)
		}
	}
	n.mu.Unlock()
	for _, p := range broken {
		p.abort()
	}
}

// linkOf returns a link and a channel that is closed at the next change.
func (n *Network) linkOf(from, to *Member) (Link, chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.links[[2]*Member{from, to}], n.changed
}

func (n *Network) serve(to *Member, door net.Listener) {
	for {
		conn, err := door.Accept()
		if err != nil {
			return
		}
		go n.connect(conn.(*net.TCPConn), to)
	}
}

func (n *Network) connect(near *net.TCPConn, to *Member) {
	// Dial first: finding the owner is expensive, and members dial a stopped peer all the time.
	far, err := net.Dial("tcp", strings.TrimPrefix(to.PeerURL(), "http://"))
	if err != nil {
		_ = near.SetLinger(0)
		near.Close()
		return
	}
	from := n.owner(near)
	if from == nil { // the dialing process has already closed the connection or exited
		_ = near.SetLinger(0)
		near.Close()
		far.Close()
		return
	}
	n.carry(from, to, near, far.(*net.TCPConn))
}

// carry passes data between two connections until they end.
func (n *Network) carry(from, to *Member, near, far *net.TCPConn) {
	p := &pipe{net: n, near: from, far: to, ends: [2]*net.TCPConn{near, far}, broken: make(chan struct{})}
	n.mu.Lock()
	out, back := n.links[[2]*Member{from, to}], n.links[[2]*Member{to, from}]
	refused := n.closed || out.Cut || back.Cut
	if !refused {
		n.pipes[p] = struct{}{}
	}
	n.mu.Unlock()
	if refused {
		p.abort()
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() { p.run(from, to, p.ends[0], p.ends[1], false) })
	wg.Go(func() { p.run(to, from, p.ends[1], p.ends[0], true) })
	wg.Wait()
	p.abort()
	n.mu.Lock()
	delete(n.pipes, p)
	n.mu.Unlock()
}

// pipe is one proxied connection between two members.
type pipe struct {
	net       *Network
	near, far *Member // the member that dialed, and the member that was dialed
	ends      [2]*net.TCPConn
	once      sync.Once
	broken    chan struct{}
	dead      atomic.Bool // see Deaden
}

func (p *pipe) abort() {
	p.once.Do(func() {
		close(p.broken)
		for _, end := range p.ends {
			_ = end.SetLinger(0)
			end.Close()
		}
	})
}

// passable waits while the link is held; it returns the link, or false when the pipe broke.
func (p *pipe) passable(from, to *Member) (Link, bool) {
	for {
		link, changed := p.net.linkOf(from, to)
		if !link.Hold {
			return link, true
		}
		select {
		case <-changed:
		case <-p.broken:
			return link, false
		}
	}
}

type chunk struct {
	bytes []byte
	due   time.Time
}

func (p *pipe) run(from, to *Member, in, out *net.TCPConn, answers bool) {
	queue := make(chan chunk, chunksAhead)
	go func() {
		defer close(queue)
		buffer := make([]byte, chunkBytes)
		for {
			if _, ok := p.passable(from, to); !ok {
				return
			}
			count, err := in.Read(buffer)
			block := bytes.Clone(buffer[:max(0, count)])
			if answers {
				block = p.net.injectPoison(from, to, block)
			}
			if count > 0 {
				link, _ := p.net.linkOf(from, to)
				due := time.Now().Add(link.Delay)
				if link.Jitter > 0 && p.net.draw() < 0.5 {
					due = due.Add(link.Jitter)
				}
				if link.Loss > 0 && p.net.draw() < link.Loss {
					due = due.Add(retransmission)
					if p.net.draw() < breaksPerLoss {
						p.abort()
						return
					}
				}
				select {
				case queue <- chunk{block, due}:
				case <-p.broken:
					return
				}
			}
			if err != nil {
				if !errors.Is(err, io.EOF) && !p.dead.Load() {
					p.abort()
				}
				return
			}
		}
	}()
	for c := range queue {
		if p.dead.Load() {
			continue
		}
		if !p.wait(time.Until(c.due)) {
			return
		}
		link, ok := p.passable(from, to)
		if !ok {
			return
		}
		if _, err := out.Write(c.bytes); err != nil {
			p.abort()
			return
		}
		if link.Rate > 0 && !p.wait(time.Duration(len(c.bytes))*time.Second/time.Duration(link.Rate)) {
			return
		}
	}
	if !p.dead.Load() {
		_ = out.CloseWrite()
	}
}

func (p *pipe) wait(pause time.Duration) bool {
	if pause <= 0 {
		return true
	}
	select {
	case <-time.After(pause):
		return true
	case <-p.broken:
		return false
	}
}

func (n *Network) draw() float64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.seed.Float64()
}

// owner finds the member whose process holds the other end of a connection.
func (n *Network) owner(conn *net.TCPConn) *Member {
	inode := socketInode(conn.RemoteAddr().(*net.TCPAddr).Port, conn.LocalAddr().(*net.TCPAddr).Port)
	if inode == "" {
		return nil
	}
	wanted := "socket:[" + inode + "]"
	n.mu.Lock()
	members := append([]*Member{}, n.members...)
	n.mu.Unlock()
	for _, m := range members {
		if m.Pid() == 0 || !m.Running() {
			continue
		}
		dir := fmt.Sprintf("/proc/%d/fd", m.Pid())
		files, err := os.ReadDir(dir)
		if err != nil {
			continue
		}
		for _, file := range files {
			if target, err := os.Readlink(filepath.Join(dir, file.Name())); err == nil && target == wanted {
				return m
			}
		}
	}
	return nil
}

// socketInode finds the socket bound to one loopback port and connected to another.
func socketInode(local, remote int) string {
	if inode := lookUpSocket(local, remote); inode != "" {
		return inode
	}
	file, err := os.Open("/proc/net/tcp")
	if err != nil {
		return ""
	}
	defer file.Close()
	from, to := fmt.Sprintf("0100007F:%04X", local), fmt.Sprintf("0100007F:%04X", remote)
	for lines := bufio.NewScanner(file); lines.Scan(); {
		fields := strings.Fields(lines.Text())
		if len(fields) > 9 && fields[1] == from && fields[2] == to && fields[9] != "0" {
			return fields[9]
		}
	}
	return ""
}
