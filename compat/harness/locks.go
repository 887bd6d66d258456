package harness

import (
	"errors"
	"fmt"
	"syscall"
	"time"
)

// lockInterval is the time between two attempts to take a lock.
const lockInterval = 25 * time.Millisecond

// tryLock takes a lock that the test processes of all packages share, and returns nil if it is taken. The lock is the
// name of an abstract Unix socket, so it needs no file, and the kernel releases it when the process exits.
func tryLock(name string) (unlock func()) {
	socket, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0)
	if err == nil {
		if err = syscall.Bind(socket, &syscall.SockaddrUnix{Name: "@quorate-compat/" + name}); err == nil {
			return func() { syscall.Close(socket) }
		}
		syscall.Close(socket)
	}
	if !errors.Is(err, syscall.EADDRINUSE) {
		panic(fmt.Sprintf("cannot take the lock %s: %v", name, err))
	}
	return nil
}

// lock is like tryLock, but waits until the lock is free.
func lock(name string) (unlock func()) {
	for ; ; time.Sleep(lockInterval) {
		if unlock := tryLock(name); unlock != nil {
			return unlock
		}
	}
}
