package examples

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var errMissedSilently = errors.New("a change was missed silently")

type configJob struct {
	*stage
	prefix   string
	follower *program
	cuts     int
	parsed   []map[string]string // the follower's lines; nil for "missed"
}

func newConfigJob(s *stage) job {
	return &configJob{stage: s, prefix: "/examples/config/" + s.language.name + "/"}
}

func (j *configJob) start() error {
	j.do(clientv3.OpPut(j.prefix+"a/b c", "\"quotes\" \\ $(text) é\nand a second line"))
	j.do(clientv3.OpPut(j.prefix+"empty", ""))
	j.do(clientv3.OpPut(j.prefix+"cut-0", "deleted in the first cut"))
	j.follower = daemon(j.subject(j.language.name))
	go j.keepChanging(j.t.Context())
	return nil
}

// keepChanging changes the configuration throughout, so that a follower has changes to replay after every fault.
func (j *configJob) keepChanging(ctx context.Context) {
	for n := 1; ctx.Err() == nil; n++ {
		op := clientv3.OpTxn(nil, []clientv3.Op{
			clientv3.OpPut(j.prefix+"count", strconv.Itoa(n)), clientv3.OpPut(j.prefix+"copy", strconv.Itoa(n))}, nil)
		switch n % 6 {
		case 2:
			op = clientv3.OpPut(j.prefix+"sometimes", strconv.Itoa(n))
		case 5:
			op = clientv3.OpDelete(j.prefix + "sometimes")
		}
		_ = j.once(ctx, func(ctx context.Context, client *clientv3.Client) error {
			_, err := client.Do(ctx, op)
			return err
		})
		time.Sleep(500 * time.Millisecond)
	}
}

func parseConfig(line string) (config map[string]string, err error) {
	text, ok := strings.CutPrefix(line, "config ")
	if !ok || json.Unmarshal([]byte(text), &config) != nil || config == nil {
		return nil, fmt.Errorf("the line %.400q is not a configuration", line)
	}
	return config, nil
}

func (j *configJob) progress() error {
	j.sync()
	before, _ := strconv.Atoi(string(j.history.get(j.prefix + "count").GetValue()))
	return j.until("the follower prints a new change", func() bool {
		config, _ := parseConfig(j.follower.stdout.last())
		count, _ := strconv.Atoi(config["count"])
		return count > before
	})
}

// isolate makes changes that no later change overwrites. A follower has no lease, so without the expiry the cut is only
// short, and the changes must be replayed.
func (j *configJob) isolate(bool) error {
	if err := j.progress(); err != nil {
		return err
	}
	j.door.sever()
	// This replay exceeds the 4 MiB that gRPC accepts by default.
	if j.cuts == 0 {
		for _, letter := range "abcde" {
			j.do(clientv3.OpPut(j.prefix+"large", strings.Repeat(string(letter), 850<<10)))
		}
		j.do(clientv3.OpDelete(j.prefix + "large"))
	}
	j.do(clientv3.OpDelete(fmt.Sprint(j.prefix, "cut-", j.cuts)))
	j.cuts++
	j.do(clientv3.OpPut(fmt.Sprint(j.prefix, "cut-", j.cuts), "added in a cut"))
	return nil
}

func (j *configJob) rejoin() error {
	j.door.open()
	return j.progress()
}

// check requires that the follower prints the state after each revision in turn. It may repeat a state, and skip states
// only at its start and after "missed".
func (j *configJob) check() error {
	for _, line := range j.follower.stdout.all()[len(j.parsed):] {
		config, err := parseConfig(line)
		if err != nil && line != "missed" {
			return err
		}
		j.parsed = append(j.parsed, config)
	}
	j.sync()
	states := []map[string]string{{}}
	for _, events := range byRevision(j.history.under(j.prefix)) {
		state := maps.Clone(states[len(states)-1])
		for _, event := range events {
			name := strings.TrimPrefix(string(event.Kv.Key), j.prefix)
			if state[name] = string(event.Kv.Value); event.Type == clientv3.EventTypeDelete {
				delete(state, name)
			}
		}
		states = append(states, state)
	}
	// States can be equal, so the follower may be at any of several.
	places, maySkip := []int{0}, true
	for _, config := range j.parsed {
		if config == nil {
			maySkip = true
			continue
		}
		if config["count"] != config["copy"] {
			return fmt.Errorf("the follower prints half of a transaction: %.80q", config)
		}
		first, last := places[0], min(places[len(places)-1]+1, len(states)-1)
		if maySkip {
			last = len(states) - 1
		}
		places, maySkip = nil, false
		for at := first; at <= last; at++ {
			if maps.Equal(states[at], config) {
				places = append(places, at)
			}
		}
		if places == nil {
			return fmt.Errorf("%w: after %.80q, the follower prints %.80q", errMissedSilently, states[first], config)
		}
	}
	return nil
}
