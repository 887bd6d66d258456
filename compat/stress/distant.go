package stress

import (
	"context"
	"math/rand"
	"strings"
	"time"

	"quorate/compat/harness"
)

// A clientLink is the network between a distant client and a member.
type clientLink struct {
	name                string
	requests, responses harness.Link
}

var clientLinks = []clientLink{
	{"steady round trip of 30 ms", harness.Link{Delay: 15 * time.Millisecond}, harness.Link{Delay: 15 * time.Millisecond}},
	{"round trip of 1 or 30 ms", harness.Link{Delay: time.Millisecond, Jitter: 29 * time.Millisecond}, harness.Link{}},
	{"100 Mbit/s", harness.Link{Delay: 10 * time.Millisecond}, harness.Link{Rate: 12_500_000}},
}

// open returns a URL that reaches the server at url over the link, until ctx ends. The seed decides the jitter.
func (l clientLink) open(ctx context.Context, url string, seed int64) (string, error) {
	scheme, address, _ := strings.Cut(url, "://")
	address, err := harness.Relay(ctx, address, seed, l.requests, l.responses)
	return scheme + "://" + address, err
}

// distantClients sends a burst of lists over each of the clientLinks.
func distantClients(r *run, c condition) {
	r.onEach(c.target, func(m *harness.Member) {
		ctx, cancel := context.WithTimeout(r.ctx, burstTimeout)
		defer cancel()
		inParallel(len(clientLinks), func(i int) {
			url, err := clientLinks[i].open(ctx, r.urls[m], rand.Int63())
			if err != nil {
				r.mustSucceed("opening a link to "+m.Name, err)
				return
			}
			client, err := r.connect(ctx, appUser, []string{url})
			inParallel(c.amount, func(int) {
				if err != nil { // another condition has taken the member away
					r.tally().count(failedBurst, err)
					return
				}
				r.tally().count(failedBurst, r.list(ctx, client, 0))
			})
		})
	})
}
