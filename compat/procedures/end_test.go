package procedures

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

const (
	electionTimeout = 500 * time.Millisecond
	// lingerTime passes even if all members serve, because one may yet learn that it must stop.
	lingerTime = 7 * electionTimeout
	// extraTime is given to a run in which fewer members serve than should.
	extraTime = 20 * time.Second

	keyPrefix, withoutKeys = "key/", " without keys"
)

// An end is the state that a procedure has reached. As text, "1|23" has two sides, and "none" has no serving member.
type end struct {
	sides   []string // the groups of machines that accept writes, and see those of each other
	hasKeys bool     // on one of the sides, all members have the same keys, among them all that are owed
}

func (e end) serving() int { return len(strings.Join(e.sides, "")) }

// isGood reports whether one cluster serves, and has the keys.
func (e end) isGood() bool { return len(e.sides) == 1 && e.hasKeys }

// isHarmful reports whether clients can see a second side or miss a key.
func (e end) isHarmful() bool { return len(e.sides) > 0 && !e.isGood() }

func (e end) String() string {
	switch {
	case len(e.sides) == 0:
		return "none"
	case e.hasKeys:
		return strings.Join(e.sides, "|")
	}
	return strings.Join(e.sides, "|") + withoutKeys
}

// wanted returns the machines that the operator has started, and not stopped.
func (r *run) wanted() string {
	return r.each(allMachines, func(m *machine) error {
		if !m.isWanted {
			return errNotRunning
		}
		return nil
	})
}

// finish lets the members settle, and returns the end. If isEnough rejects it, the members get more time, unless the end
// is harmful.
func (r *run) finish(isEnough func(end) bool) end {
	r.await(r.wanted(), patience/3)
	time.Sleep(lingerTime)
	e := r.observe()
	if isEnough(e) {
		return e
	}
	for deadline := time.Now().Add(extraTime); !isEnough(e) && !e.isHarmful() && time.Now().Before(deadline); {
		time.Sleep(time.Second)
		e = r.observe()
	}
	return e
}

// observe writes a mark through every member, and then reads all keys through each. Two sides can have the same cluster ID.
func (r *run) observe() end {
	marks := fmt.Sprint("mark/", time.Now().UnixNano(), "/")
	writers := r.each(allMachines, func(m *machine) error { return m.put(marks + m.id) })
	var mu sync.Mutex
	views := map[string][]string{}
	r.each(writers, func(m *machine) error {
		keys, err := m.keys(shortPatience)
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			views[m.id] = keys
		}
		return err
	})
	e := endOf(views, marks, r.owed)
	r.journal.Printf("observed %s; owed: %v; read: %v", e, r.owed, views)
	return e
}

// endOf derives the end from the keys that each serving machine has.
func endOf(views map[string][]string, marks string, owed []string) (e end) {
	written := func(id string) []string {
		return slices.DeleteFunc(slices.Clone(views[id]), func(key string) bool { return !strings.HasPrefix(key, keyPrefix) })
	}
	for id := range strings.SplitSeq(allMachines, "") {
		if _, serves := views[id]; !serves {
			continue
		}
		at := slices.IndexFunc(e.sides, func(side string) bool {
			return slices.Contains(views[id], marks+side[:1]) && slices.Contains(views[side[:1]], marks+id)
		})
		if at < 0 {
			e.sides = append(e.sides, id)
		} else {
			e.sides[at] += id
		}
	}
	for _, side := range e.sides {
		keys := written(side[:1])
		lacksKey := slices.ContainsFunc(owed, func(key string) bool { return !slices.Contains(keys, key) })
		differs := slices.ContainsFunc(strings.Split(side, ""), func(id string) bool { return !slices.Equal(written(id), keys) })
		e.hasKeys = e.hasKeys || !lacksKey && !differs
	}
	return e
}

func TestEndFollowsFromMarksAndKeys(t *testing.T) {
	for want, reads := range map[string]map[string]string{
		"none":             {},
		"13":               {"1": "key/1 m1 m2 m3", "3": "key/1 m1 m2 m3"},
		"1":                {"1": "key/1 key/2 m1"},
		"13|2":             {"1": "m1 m3", "2": "key/1 m2", "3": "m1 m3"},
		"1|2":              {"1": "key/1 m1", "2": "key/1 m1 m2"},
		"1|2 without keys": {"1": "m1", "2": "m2"},
		"12 without keys":  {"1": "key/1 m1 m2", "2": "m1 m2"},
		"23 without keys":  {"2": "key/1 m2 m3", "3": "key/1 key/2 m2 m3"},
	} {
		views := map[string][]string{}
		for id, keys := range reads {
			views[id] = strings.Fields(keys)
		}
		if got := endOf(views, "m", []string{"key/1"}).String(); got != want {
			t.Errorf("%v: got %s, want %s", reads, got, want)
		}
	}
}
