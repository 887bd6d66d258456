package harness

import (
	"context"
	"strings"
	"time"
)

// A ClientLink is the network between a distant client and a member.
type ClientLink struct {
	Name                string
	Requests, Responses Link
}

// ClientLinks are the links over which lists are tested and measured.
var ClientLinks = []ClientLink{
	{"steady round trip of 30 ms", Link{Delay: 15 * time.Millisecond}, Link{Delay: 15 * time.Millisecond}},
	{"round trip of 1 or 30 ms", Link{Delay: time.Millisecond, Jitter: 29 * time.Millisecond}, Link{}},
	{"100 Mbit/s", Link{Delay: 10 * time.Millisecond}, Link{Rate: 12_500_000}},
}

// Open returns a URL that reaches the server at url over the link, until ctx ends. The seed decides the jitter.
func (l ClientLink) Open(ctx context.Context, url string, seed int64) (string, error) {
	scheme, address, _ := strings.Cut(url, "://")
	address, err := Relay(ctx, address, seed, l.Requests, l.Responses)
	return scheme + "://" + address, err
}
