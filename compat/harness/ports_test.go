package harness

import (
	"fmt"
	"net"
	"testing"
)

func TestStoppedListenerFreesItsPortDespiteACopy(t *testing.T) {
	address := fmt.Sprint("127.0.0.1:", FreePort())
	listener, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	copyInChild, err := listener.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer copyInChild.Close()
	stopListening(listener)
	if listener, err = net.Listen("tcp", address); err != nil {
		t.Fatal(err)
	}
	listener.Close()
}
