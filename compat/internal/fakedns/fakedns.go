// Package fakedns is a name server whose records a test controls.
package fakedns

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/rand"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// Server serves a zone whose records a test may change at any time. It serves SRV records over UDP, or over TCP
// only. Every host in the zone resolves to this machine.
type Server struct {
	Address string

	mu      sync.Mutex
	records map[string][]dnsmessage.SRVResource // keyed by the queried name, in lower case
	TcpOnly bool
	asked   int // the number of SRV queries
}

// Domain is the domain of the hosts that have an address record.
const Domain = ".members.test."

func Start(t *testing.T) *Server {
	t.Helper()
	s := &Server{records: map[string][]dnsmessage.SRVResource{}}
	for range 100 {
		// resolv.conf cannot name a port, so each test uses its own loopback address.
		s.Address = fmt.Sprintf("127.%d.%d.53", 64+rand.Intn(64), 1+rand.Intn(250))
		udp, err := net.ListenPacket("udp", s.Address+":53")
		if err != nil {
			continue
		}
		tcp, err := net.Listen("tcp", s.Address+":53")
		if err != nil {
			udp.Close()
			continue
		}
		t.Cleanup(func() { udp.Close(); tcp.Close() })
		go ServeUDP(udp, s.answer)
		go ServeTCP(tcp, s.answer)
		return s
	}
	t.Fatal("cannot listen on port 53 of any loopback address: this test must run as root")
	return nil
}

// Set replaces the records of a service.
func (s *Server) Set(name string, records ...dnsmessage.SRVResource) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[strings.ToLower(name)] = records
}

func (s *Server) Times() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.asked
}

func SRVRecord(host string, port int) dnsmessage.SRVResource {
	return dnsmessage.SRVResource{Port: uint16(port), Target: dnsmessage.MustNewName(host)}
}

// Handler returns the response to a query, or nil to stay silent.
type Handler func(asked []byte, datagram bool) []byte

func ServeUDP(conn net.PacketConn, handle Handler) {
	for {
		buffer := make([]byte, 1500)
		n, from, err := conn.ReadFrom(buffer)
		if err != nil {
			return
		}
		go func() {
			if answer := handle(buffer[:n], true); answer != nil {
				_, _ = conn.WriteTo(answer, from)
			}
		}()
	}
}

func ServeTCP(listener net.Listener, handle Handler) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
			var length uint16
			for binary.Read(conn, binary.BigEndian, &length) == nil {
				asked := make([]byte, length)
				if _, err := io.ReadFull(conn, asked); err != nil {
					return
				}
				answer := handle(asked, false)
				_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(answer))), answer...))
			}
		}()
	}
}

func (s *Server) answer(asked []byte, datagram bool) []byte {
	var m dnsmessage.Message
	if m.Unpack(asked) != nil || len(m.Questions) != 1 {
		return nil
	}
	question := m.Questions[0]
	reply := dnsmessage.Message{Questions: m.Questions}
	reply.ID, reply.Response, reply.RecursionDesired = m.ID, true, m.RecursionDesired
	reply.RecursionAvailable, reply.Authoritative = true, true
	name := strings.ToLower(question.Name.String())
	header := dnsmessage.ResourceHeader{Name: question.Name, Class: dnsmessage.ClassINET, TTL: 1}
	s.mu.Lock()
	defer s.mu.Unlock()
	records, known := s.records[name]
	switch {
	case question.Type == dnsmessage.TypeSRV && known && len(records) > 0:
		s.asked++
		if s.TcpOnly && datagram {
			reply.Truncated = true
			break
		}
		for _, record := range records {
			reply.Answers = append(reply.Answers, dnsmessage.Resource{Header: header, Body: &record})
		}
	case question.Type == dnsmessage.TypeA && strings.HasSuffix(name, Domain):
		body := &dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}}
		reply.Answers = append(reply.Answers, dnsmessage.Resource{Header: header, Body: body})
	case question.Type == dnsmessage.TypeAAAA && strings.HasSuffix(name, Domain):
	default:
		if question.Type == dnsmessage.TypeSRV {
			s.asked++
		}
		reply.RCode = dnsmessage.RCodeNameError
	}
	packed, err := reply.Pack()
	if err != nil {
		return nil
	}
	return packed
}

// Behind makes this server the only name server in a member's /etc/resolv.conf.
func (s *Server) Behind(t *testing.T, m *harness.Member) {
	t.Helper()
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(conf, []byte("nameserver "+s.Address+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	m.Bin = Wrapper
	m.Env = append(m.Env, "RESOLV_CONF="+conf, "MEMBER="+fixture.BinaryOf(t, m.Kind))
}

// Wrapper is a script that runs the program in $MEMBER with the file in $RESOLV_CONF as its /etc/resolv.conf.
var Wrapper = filepath.Join(harness.Root(), "internal", "fakedns", "behind-dns")
