package procedures

import (
	"fmt"
	"strings"
)

// A history is what a data directory goes back to, as far as the steps tell.
type history struct {
	token, list string // etcd derives the cluster ID from these
	founders    string // the machines that have begun it on their own
	quorum      int    // the number of founders that it needs before it has any data
}

func (h *history) hasData() bool { return h != nil && len(h.founders) >= h.quorum }

func (h *history) cluster() string { return h.token + "/" + h.list }

// A host is what the steps tell about a machine.
type host struct {
	settings
	id                string
	isStarted         bool
	directory, backup *history
	isForceUsed       bool   // its directory records that the tested program has had --force-new-cluster at the last start
	backupUsedForce   bool   // the same for its backup
	ran               string // the cluster in which the machine has run under its present member ID
	ranTested         bool   // it has done so with the tested program
	isBehind          bool   // it has lost its latest directory under that ID, and may not have caught up
	isRefilled        bool   // etcd has created its directory, under an ID that the tested program had run
}

// A site follows the directories through the steps of a procedure, without running anything.
type site struct {
	hosts     []*host
	members   map[string]string   // of each cluster
	begun     map[string]*history // the latest history of each cluster and origin
	snapshots int
	// hasIgnoredForce is set once a member that is not alone has started with a flag that was left over.
	hasIgnoredForce bool
}

// follow returns the site at the end of a procedure.
func follow(p procedure) *site {
	s := &site{members: map[string]string{}, begun: map[string]*history{}}
	for id := range strings.SplitSeq(allMachines, "") {
		s.hosts = append(s.hosts, &host{settings: defaultSettings, id: id})
	}
	for _, next := range p {
		for _, h := range s.among(next.machines) {
			if !h.edit(next) {
				s.apply(h, next)
			}
		}
		for _, h := range s.hosts {
			if h.isStarted && h.isSupervised && h.directory == nil {
				s.start(h)
			}
		}
	}
	return s
}

func (s *site) among(machines string) (hosts []*host) {
	for _, h := range s.hosts {
		if strings.Contains(machines, h.id) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// running returns the started hosts among the machines that have a directory.
func (s *site) running(machines string) (hosts []*host) {
	for _, h := range s.among(machines) {
		if h.isStarted && h.directory != nil {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

func (s *site) apply(h *host, next step) {
	switch next.verb {
	case "start":
		s.start(h)
	case "stop", "kill":
		h.isStarted = false
	case "wipe":
		h.directory, h.isBehind, h.isRefilled, h.isForceUsed = nil, true, false, false
	case "backup":
		h.backupUsedForce = h.isForceUsed
		// If a majority goes back to the copies of this step, it begins another history.
		if first := s.among(next.machines)[0]; h != first {
			h.backup = first.backup
		} else if h.backup = nil; h.directory != nil {
			h.backup = &history{token: h.directory.token, list: h.directory.list, quorum: len(next.machines)/2 + 1}
		}
	case "revert":
		h.isForceUsed = h.backupUsedForce
		if h.directory, h.isBehind = h.backup, true; h.backup != nil {
			h.backup.founders = union(h.backup.founders, h.id)
		}
	case "clone":
		source := s.among(next.argument)[0]
		h.directory, h.isForceUsed = &history{token: "clone", list: h.id}, source.isForceUsed
	case "save":
		s.snapshots++
	case "restore":
		h.directory, h.isRefilled = s.begin(h, fmt.Sprint("snapshot ", s.snapshots), 1), false
		h.isBehind, h.isForceUsed = true, false
	case "add", "invite", "remove":
		if via := s.among(next.argument)[0]; via.directory != nil {
			cluster := via.directory.cluster()
			if s.members[cluster] = union(s.members[cluster], h.id); next.verb == "remove" {
				s.members[cluster] = without(s.members[cluster], h.id)
			}
			h.ran = ""
		}
	case "write":
		for _, peer := range s.running(allMachines) {
			peer.isBehind = false // the operator has waited for the members
		}
	}
}

func (s *site) start(h *host) {
	h.isStarted = true
	wasEmpty := h.directory == nil
	if wasEmpty {
		if h.directory = s.startEmpty(h); h.directory == nil {
			return
		}
	}
	if cluster := h.directory.cluster(); h.ran != cluster {
		h.ran, h.ranTested, h.isBehind = cluster, false, false
	}
	if h.isForced {
		s.hasIgnoredForce = s.hasIgnoredForce || h.isForceUsed && h.program == "tested" && s.members[h.ran] != h.id
		s.members[h.ran] = h.id
	}
	if h.program == "tested" {
		h.isForceUsed = h.isForced
	}
	h.isRefilled = h.isRefilled || wasEmpty && h.ranTested && h.program == "etcd"
	h.ranTested = h.ranTested || h.program == "tested"
}

// startEmpty returns the history that an empty member takes from a listed peer or founds, or nil if etcd exits.
func (s *site) startEmpty(h *host) *history {
	for _, peer := range s.running(h.list) {
		switch theirs := peer.directory; {
		case !theirs.hasData():
		case h.state == "existing":
			return theirs
		case theirs.token == h.token && theirs.list == h.list && h.ran == theirs.cluster():
			return nil // "has already been bootstrapped"
		}
	}
	if h.state == "existing" {
		return nil
	}
	return s.begin(h, "founding", len(h.list)/2+1)
}

// begin returns the history that a host begins with its settings. A host that founds a cluster twice begins another one.
func (s *site) begin(h *host, origin string, quorum int) *history {
	next := &history{token: h.token, list: h.list, quorum: quorum}
	key := next.cluster() + "/" + origin
	if old := s.begun[key]; old == nil || origin == "founding" && old.hasData() && strings.Contains(old.founders, h.id) {
		s.begun[key], s.members[next.cluster()] = next, h.list
	}
	s.begun[key].founders = union(s.begun[key].founders, h.id)
	return s.begun[key]
}
