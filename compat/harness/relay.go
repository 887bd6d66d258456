package harness

import (
	"context"
	"net"
)

// Relay puts a link between clients and the server at an address, until ctx ends. It returns the address for the clients.
// The seed decides the jitter and the losses.
func Relay(ctx context.Context, address string, seed int64, requests, responses Link) (string, error) {
	door, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	// The two members only name the ends of the link.
	n, client, server := NewNetwork(seed), &Member{}, &Member{}
	n.Set(client, server, requests)
	n.Set(server, client, responses)
	context.AfterFunc(ctx, func() {
		door.Close()
		n.Close()
	})
	go func() {
		for {
			near, err := door.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", address)
			if err != nil {
				near.Close()
				continue
			}
			go n.carry(client, server, near.(*net.TCPConn), far.(*net.TCPConn))
		}
	}()
	return door.Addr().String(), nil
}
