package procedures

import (
	"slices"
	"strings"
	"testing"
)

// A kind of procedure may end with fewer serving members than on etcd, because Quorate refuses a member there to prevent
// lost data or a second serving side. The manual lists the kinds. testdata/remedy-NAME.txt follows the remedy of each.
type kind struct {
	name    string
	matches func(procedure) bool
}

const kindsMax = 5

var kinds = []kind{
	mixedHistories,
	{"votes-without-data", atSomeStep(needsVotesWithoutData)},
	{"old-member-with-same-token", atEnd(listsOldMemberWithSameToken)},
	{"refilled-by-etcd", atSomeStep(runsDirectoryRefilledByEtcd)},
	{"force-flag-used-again", atEnd(func(s *site) bool { return s.hasIgnoredForce })},
}

// mixedHistories is the only kind in which the keys may also be on a member that does not serve.
var mixedHistories = kind{"mixed-histories", atEnd(mixesHistories)}

// allowance returns the kind that allows Quorate's shortfall, if there is one. None allows more serving sides. The kinds
// also hold against the last release, which can avoid their refusals by accident: its member has exited at an earlier step.
func allowance(p procedure, s shortfall) string {
	for _, k := range kinds {
		if (s == fewerMembers || s == lostKeys && k.name == mixedHistories.name) && k.matches(p) {
			return k.name
		}
	}
	return ""
}

func atEnd(holds func(*site) bool) func(procedure) bool {
	return func(p procedure) bool { return holds(follow(p)) }
}

func atSomeStep(holds func(*site) bool) func(procedure) bool {
	return func(p procedure) bool {
		for at := range p {
			if holds(follow(p[:at+1])) {
				return true
			}
		}
		return false
	}
}

func (s *site) hasPair(isMatch func(one, other *host) bool) bool {
	hosts := s.running(allMachines)
	return slices.ContainsFunc(hosts, func(one *host) bool {
		return slices.ContainsFunc(hosts, func(other *host) bool { return isMatch(one, other) })
	})
}

// mixesHistories reports whether members run that have different histories with one cluster ID. etcd cannot tell those
// apart, so it ends with one cluster only by overwriting or merging them. Promises 15 and 17 of docs/guarantees.md forbid
// that, and all promises assume that no member runs on an older copy.
func mixesHistories(s *site) bool {
	return s.hasPair(func(one, other *host) bool {
		a, b := one.directory, other.directory
		return a != b && a.hasData() && b.hasData() && a.cluster() == b.cluster()
	})
}

// needsVotesWithoutData reports whether the members that have kept their data reach a quorum only with members that have
// lost theirs. Such votes could elect a member that lacks acknowledged writes. That cannot happen with only two voters.
func needsVotesWithoutData(s *site) bool {
	for cluster, members := range s.members {
		hosts := slices.DeleteFunc(s.running(members), func(h *host) bool { return h.ran != cluster })
		intact := len(slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return h.isBehind }))
		if quorum := len(members)/2 + 1; len(members) > 2 && 0 < intact && intact < quorum && len(hosts) >= quorum {
			return true
		}
	}
	return false
}

// listsOldMemberWithSameToken reports whether a founder lists a running member of another cluster that has the founder's
// token in its settings. That member may have the only copy of the data, beside which the founders would serve an empty store.
func listsOldMemberWithSameToken(s *site) bool {
	return s.hasPair(func(founder, old *host) bool {
		a, b := founder.directory, old.directory
		return a.quorum > 1 && strings.Contains(a.list, old.id) && b.hasData() && a.token == old.token && a.cluster() != b.cluster()
	})
}

// runsDirectoryRefilledByEtcd reports whether Quorate runs on a directory that etcd has created under an ID that Quorate had
// run before. Such a directory looks like the survivor of an earlier founding.
func runsDirectoryRefilledByEtcd(s *site) bool {
	return slices.ContainsFunc(s.running(allMachines), func(h *host) bool { return h.isRefilled && h.program == "tested" })
}

func TestKindsFollowFromTheSteps(t *testing.T) {
	const backup = "stop 123; backup 123; start 123; write 1;"
	for want, texts := range map[string][]string{
		"mixed-histories": {
			"stop 1; restore 1 etcdutl; start 1",
			"stop 12; restore 12 etcdutl; start 12",
			"stop 123; wipe 12; start 12; start 3",
			"supervise 123; stop 23; wipe 2; start 2; stop 1; wipe 1; start 1; start 3",
			backup + "stop 12; revert 12; start 12",
		},
		"votes-without-data": {
			"stop 123; wipe 1; start 1; start 2",
			"stop 1; restore 1 etcdutl; start 1; stop 2; restore 2 etcdutl; start 2; stop 3; restore 3 etcdutl; start 3",
		},
		"old-member-with-same-token": {"stop 123; wipe 12; token 123 second; start 123"},
		"refilled-by-etcd":           {"stop 3; wipe 3; program 3 etcd; state 3 existing; start 3; stop 3; program 3 tested; start 3"},
		"force-flag-used-again":      {"stop 123; force 1 on; start 1; wipe 2; add 2 1; state 2 existing; start 2; stop 12; start 1"},
		"": {
			"stop 1; restore 1 etcdutl",
			"stop 1; token 1 second; restore 1 etcdutl; start 1",
			"stop 123; restore 123 etcdutl; start 1; start 23",
			"stop 12; wipe 12; start 12",
			"stop 12; wipe 12; list 124 1234; token 124 second; start 124",
			"stop 123; wipe 123; start 123",
			"stop 123; wipe 1; start 1; start 23",
			"stop 1; wipe 1; state 1 existing; start 1",
			"stop 123; force 1 on; start 123",
			"stop 123; force 1 on; start 1; stop 1; start 1",
			"stop 123; force 1 on; start 1; wipe 2; add 2 1; state 2 existing; start 2",
			"stop 3; remove 3 1; wipe 3; add 3 1; program 3 etcd; state 3 existing; start 3; stop 3; program 3 tested; start 3",
			backup + "stop 123; revert 123; start 123",
			backup + "stop 1; revert 1; start 1",
		},
	} {
		for _, text := range texts {
			p := steps(t, "start 123; save 1;"+text)
			if got := allowance(p, fewerMembers); got != want || allowance(p, moreSides) != "" {
				t.Errorf("%s: got the kind %q, want %q", text, got, want)
			}
		}
	}
}

// TestEveryKindHasARemedy checks the text of the stored remedies, which TestChosenProcedures runs.
func TestEveryKindHasARemedy(t *testing.T) {
	if len(kinds) > kindsMax {
		t.Errorf("there are more than %d kinds", kindsMax)
	}
	for _, k := range kinds {
		p := load(t, "testdata/remedy-"+k.name+".txt")
		slip := p[:slices.IndexFunc(p, func(s step) bool { return s.verb == "expect" })]
		if got := allowance(slip, fewerMembers); got != k.name {
			t.Errorf("the procedure for %s is of the kind %q", k.name, got)
		}
		if ends := expectedEnds(p[len(p)-1], "quorate"); len(ends) != 1 || !parseEnd(ends[0]).isGood() {
			t.Errorf("the remedy for %s ends with %v", k.name, ends)
		}
	}
}
