package procedures

import (
	"fmt"
	"strings"
	"testing"
)

// A history is what a data directory goes back to, as far as the steps tell.
type history struct {
	cluster  string // the token and the list, from which etcd derives the cluster ID
	founders string // the machines that have begun it on their own
	quorum   int    // the number of founders that it needs before it has any data
}

func (h *history) hasData() bool { return h != nil && len(h.founders) >= h.quorum }

// A site follows the directories through the steps of a procedure, without running anything.
type site struct {
	settings         map[string]*settings
	directory, spare map[string]*history // of each machine, and of its backup
	started          string
	snapshots        int
	begun            map[string]*history // the latest history of each cluster and origin
}

// follow returns the site at the end of a procedure.
func follow(p procedure) *site {
	s := &site{
		settings: map[string]*settings{}, begun: map[string]*history{},
		directory: map[string]*history{}, spare: map[string]*history{},
	}
	for id := range strings.SplitSeq(allMachines, "") {
		s.settings[id] = new(defaultSettings)
	}
	for _, next := range p {
		for id := range strings.SplitSeq(next.machines, "") {
			if id != "" && !s.settings[id].edit(next) {
				s.apply(id, next)
			}
		}
	}
	return s
}

func (s *site) apply(id string, next step) {
	switch next.verb {
	case "start":
		s.started = union(s.started, id)
		if s.directory[id] == nil {
			s.directory[id] = s.startEmpty(id)
		}
	case "stop", "kill":
		s.started = without(s.started, id)
	case "wipe":
		s.directory[id] = nil
	case "backup":
		s.spare[id] = s.fork(id, next)
	case "revert":
		if s.directory[id] = s.spare[id]; s.spare[id] != nil {
			s.spare[id].founders = union(s.spare[id].founders, id)
		}
	case "clone":
		s.directory[id] = s.directory[next.argument]
	case "save":
		s.snapshots++
	case "restore":
		s.directory[id] = s.begin(id, fmt.Sprint("snapshot ", s.snapshots), 1)
	}
}

// startEmpty returns the history that an empty member takes from a listed peer or founds, or nil if etcd exits.
func (s *site) startEmpty(id string) *history {
	own := s.settings[id]
	for peer := range strings.SplitSeq(own.list, "") {
		h := s.directory[peer]
		if !strings.Contains(s.started, peer) || !h.hasData() {
			continue
		}
		if own.state == "existing" {
			return h
		}
		if h.cluster == own.token+own.list && strings.Contains(h.founders, id) {
			return nil // "has already been bootstrapped"
		}
	}
	if own.state == "existing" {
		return nil
	}
	return s.begin(id, "founding", len(own.list)/2+1)
}

// begin returns the history that the machine begins with its settings. A machine that does that twice begins another one.
func (s *site) begin(id, origin string, quorum int) *history {
	cluster := s.settings[id].token + s.settings[id].list
	h := s.begun[cluster+origin]
	if h == nil || origin == "founding" && h.hasData() && strings.Contains(h.founders, id) {
		h = &history{cluster: cluster, quorum: quorum}
		s.begun[cluster+origin] = h
	}
	h.founders = union(h.founders, id)
	return h
}

// fork returns the history that begins if a majority goes back to the copies that this step makes.
func (s *site) fork(id string, backup step) *history {
	if first := backup.machines[:1]; id != first {
		return s.spare[first]
	}
	if s.directory[id] == nil {
		return nil
	}
	return &history{cluster: s.directory[id].cluster, quorum: len(backup.machines)/2 + 1}
}

// mixesHistories reports whether the procedure leaves members running that have different histories with one cluster ID.
// etcd cannot tell those apart, so it ends with one cluster only by overwriting or merging them. Promises 15 and 17 of
// docs/guarantees.md forbid that, and all promises assume that no member runs on an older copy.
func mixesHistories(p procedure) bool {
	s := follow(p)
	for one := range strings.SplitSeq(s.started, "") {
		for other := range strings.SplitSeq(s.started, "") {
			if a, b := s.directory[one], s.directory[other]; a != b && a.hasData() && b.hasData() && a.cluster == b.cluster {
				return true
			}
		}
	}
	return false
}

func TestOnlyHistoriesWithOneClusterIDAreMixed(t *testing.T) {
	for text, want := range map[string]bool{
		"stop 1; restore 1 etcdutl; start 1":                                       true,
		"stop 12; restore 12 etcdutl; start 12":                                    true,
		"stop 123; wipe 12; start 12; start 3":                                     true,
		"stop 1; restore 1 etcdutl":                                                false,
		"stop 1; token 1 second; restore 1 etcdutl; start 1":                       false,
		"stop 1; restore 1 etcdutl; start 1; stop 23; restore 23 tested; start 23": false,
		"stop 12; wipe 12; start 12":                                               false,
		"stop 123; wipe 123; start 123":                                            false,
		"stop 123; wipe 1; start 1; start 23":                                      false,
		"stop 1; wipe 1; state 1 existing; start 1":                                false,
		"stop 123; force 1 on; start 123":                                          false,
		"stop 123; backup 123; start 123; stop 12; revert 12; start 12":            true,
		"stop 123; backup 123; start 123; stop 123; revert 123; start 123":         false,
		"stop 123; backup 123; start 123; stop 1; revert 1; start 1":               false,
	} {
		if got := mixesHistories(steps(t, "start 123; save 1;"+text)); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}
