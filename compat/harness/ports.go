package harness

import (
	"fmt"
	"math/rand"
	"net"
	"sync"
	"syscall"
)

// Each test process reserves whole blocks of ports until it exits.
const (
	firstPort     = 12000
	portsPerBlock = 50
	portBlocks    = 400
)

var ports = struct {
	sync.Mutex
	block, next, end int
}{block: rand.Intn(portBlocks / 2)}

// FreePort returns a loopback port below the ephemeral range. No test gets that port again while this process runs, not
// even in another package, so that a stopped member can listen on its port again.
func FreePort() int {
	ports.Lock()
	defer ports.Unlock()
	for range portBlocks {
		for ports.next < ports.end {
			ports.next++
			if port := ports.next - 1; canBind(port) {
				return port
			}
		}
		ports.block = (ports.block + 1) % portBlocks
		if start := firstPort + ports.block*portsPerBlock; tryLock(fmt.Sprint("ports-", start)) != nil {
			ports.next, ports.end = start, start+portsPerBlock
		}
	}
	panic("no free port")
}

// canBind reports whether a server could listen on a loopback port. It does not listen itself: a child process that
// another test starts meanwhile holds a copy of the socket until its exec, and a listening copy would block the port.
func canBind(port int) bool {
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(socket)
	return syscall.SetsockoptInt(socket, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) == nil &&
		syscall.Bind(socket, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}) == nil
}

// stopListening closes a TCP listener and frees its port at once. Closing is not enough while a new child process still
// holds a copy of the socket, so the socket is shut down first.
func stopListening(listener net.Listener) {
	// These calls fail only if the listener is already closed.
	if socket, err := listener.(*net.TCPListener).SyscallConn(); err == nil {
		_ = socket.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RDWR) })
	}
	listener.Close()
}
