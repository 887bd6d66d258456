package stress

import (
	"context"
	"math/rand"

	"quorate/compat/harness"
)

// distantClients sends a burst of lists over each of the harness.ClientLinks.
func distantClients(r *run, c condition) {
	r.onEach(c.target, func(m *harness.Member) {
		ctx, cancel := context.WithTimeout(r.ctx, burstTimeout)
		defer cancel()
		inParallel(len(harness.ClientLinks), func(i int) {
			url, err := harness.ClientLinks[i].Open(ctx, r.urls[m], rand.Int63())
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
