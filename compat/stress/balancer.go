package stress

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// These are haproxy's defaults for inter, fall, rise and retries, and its pause between two attempts to connect.
const (
	checkInterval  = 2 * time.Second
	checksToFall   = 3
	checksToRise   = 2
	connectRetries = 3
	connectPause   = time.Second
)

// A backend is a member as the load balancer sees it.
type backend struct {
	address string
	isDown  atomic.Bool
}

// startBalancer runs a round-robin TCP load balancer until ctx ends, and returns its URL. Like haproxy, it retries a
// refused connection at the same member, and keeps the connections of a member that it has marked as down.
func (d *deployment) startBalancer(ctx context.Context, t testing.TB) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	context.AfterFunc(ctx, func() { listener.Close() })
	var scheme string
	backends := make([]backend, len(d.Members))
	for i, m := range d.Members {
		scheme, backends[i].address, _ = strings.Cut(d.urls[m], "://")
		go backends[i].check(ctx, m.ClientURL()+"/readyz")
	}
	go func() {
		for turn := 0; ; turn++ {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			for last := turn + len(backends); turn < last && backends[turn%len(backends)].isDown.Load(); {
				turn++
			}
			go backends[turn%len(backends)].serve(ctx, client)
		}
	}()
	return scheme + "://" + listener.Addr().String()
}

func (b *backend) check(ctx context.Context, url string) {
	client := http.Client{Timeout: checkInterval, Transport: &http.Transport{DisableKeepAlives: true}}
	for passed, failed := 0, 0; sleep(ctx, checkInterval); {
		response, err := client.Get(url)
		if err == nil {
			response.Body.Close()
		}
		if err == nil && response.StatusCode == http.StatusOK {
			passed, failed = passed+1, 0
		} else {
			passed, failed = 0, failed+1
		}
		if passed == checksToRise || failed == checksToFall {
			b.isDown.Store(failed > 0)
		}
	}
}

func (b *backend) serve(ctx context.Context, client net.Conn) {
	defer client.Close()
	if b.isDown.Load() {
		return // no member is up
	}
	member, err := net.Dial("tcp", b.address)
	for i := 0; err != nil && i < connectRetries && sleep(ctx, connectPause); i++ {
		member, err = net.Dial("tcp", b.address)
	}
	if err != nil {
		return
	}
	go func() {
		defer member.Close()
		_, _ = io.Copy(member, client)
	}()
	_, _ = io.Copy(client, member)
}
