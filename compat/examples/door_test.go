package examples

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"quorate/compat/internal/expect"
)

// A door relays the connections of some programs to the members, and can shut them out in two ways.
type door struct {
	addresses []string
	lag       atomic.Int64 // the delay of what the programs send, as a time.Duration
	accepted  atomic.Int64 // the number of connections so far
	received  atomic.Int64 // the bytes that the programs have received

	mu        sync.Mutex
	opened    chan struct{} // closed unless traffic is held
	isSevered bool
	conns     map[net.Conn]bool
}

func newDoor(t *testing.T, members []string) *door {
	d := &door{opened: make(chan struct{}), conns: map[net.Conn]bool{}}
	close(d.opened)
	for _, member := range members {
		listener := expect.ResultOf(net.Listen("tcp", "127.0.0.1:0"))(t)
		t.Cleanup(func() { listener.Close() })
		d.addresses = append(d.addresses, listener.Addr().String())
		go func() {
			for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
				go d.relay(client, member)
			}
		}()
	}
	t.Cleanup(func() { d.open(); d.sever() })
	return d
}

func (d *door) relay(client net.Conn, member string) {
	defer client.Close()
	d.accepted.Add(1)
	d.mu.Lock()
	isSevered := d.isSevered
	d.conns[client] = true
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.conns, client)
	}()
	if isSevered {
		return
	}
	server, err := net.Dial("tcp", member)
	if err != nil {
		return
	}
	defer server.Close()
	go func() {
		_, _ = io.Copy(heldWriter{d, server, true}, client)
		server.Close()
	}()
	_, _ = io.Copy(heldWriter{d, client, false}, server)
}

type heldWriter struct {
	door *door
	to   net.Conn
	lags bool
}

func (w heldWriter) Write(data []byte) (int, error) {
	if w.lags {
		time.Sleep(time.Duration(w.door.lag.Load()))
	} else {
		w.door.received.Add(int64(len(data)))
	}
	w.door.mu.Lock()
	opened := w.door.opened
	w.door.mu.Unlock()
	<-opened
	return w.to.Write(data)
}

// hold delays all traffic until the door opens, so that requests arrive late.
func (d *door) hold() {
	d.mu.Lock()
	defer d.mu.Unlock()
	select {
	case <-d.opened:
		d.opened = make(chan struct{})
	default:
	}
}

// sever closes all connections, also new ones, so that what the members send is lost.
func (d *door) sever() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isSevered = true
	for conn := range d.conns {
		conn.Close()
	}
}

func (d *door) open() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isSevered = false
	select {
	case <-d.opened:
	default:
		close(d.opened)
	}
}
