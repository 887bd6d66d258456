package stress

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
)

// settings apply to a cluster for an entire schedule.
type settings struct {
	size        int    // the number of members; defaultSize if 0
	tokens      string // "simple" or "jwt"; empty without users
	tls         bool   // for clients and between members
	memoryLimit bool   // Quorate only; etcd remains unlimited
	proxy       bool   // the product's own gRPC proxy serves a part of the clients
	balancer    bool   // a TCP load balancer serves a part of the clients, if there is no proxy
	shortLog    bool   // a member that was away needs a snapshot
	guards      bool   // Quorate only: limits and an audit log; with users, one of them exceeds its rate
	autoJoin    bool   // members lose their volumes; Quorate runs with --auto-join, and etcd has an operator
	backup      bool   // Quorate only: a continuous backup, whose store fails in each episode
	mixed       bool   // one member of Quorate's cluster is etcd
	bulk        bool   // the soak's large data set and steady load
}

// target selects members by their roles at the start of a condition.
type target string

const (
	onLeader   target = "the leader"
	onFollower target = "a follower"
	onAll      target = "all members"
)

// A resource is something that only one condition of an episode may control.
type resource int

const (
	disks resource = 1 << iota
	links
	processes
	power     // the disks track their syncs during the episode
	manyLists // two floods of lists at once would only measure the machine
)

// A kind describes one type of condition.
type kind struct {
	name     string
	controls resource
	targets  []target // drawn uniformly; empty if the condition has no target
	seconds  [2]int   // shortest and longest duration; zero if it lasts until its work is done
	unit     string
	amounts  []int // drawn uniformly, in that unit
	apply    func(*run, condition)
}

var (
	anyTarget = []target{onLeader, onFollower, onAll}
	oneMember = []target{onLeader, onFollower}
	// An outage may be shorter or longer than the TTL of the clients' leases.
	outageSeconds = [2]int{5, 16}
	// The time between the losses of the first member and the others.
	outageGaps = []int{0, 500, 2500}
)

var kinds = []*kind{
	{"slow disk", disks, anyTarget, [2]int{10, 18}, "ms per sync", []int{100, 600, 1100, 1500}, slowDisk},
	{"stalled disk", disks, anyTarget, [2]int{3, 12}, "", nil, stalledDisk},
	{"slow links", links, anyTarget, [2]int{6, 14}, "ms", []int{30, 150, 400}, slowLinks},
	{"links with jitter", links, anyTarget, [2]int{6, 14}, "ms", []int{30, 150, 400}, jitteryLinks},
	{"narrow links", links, anyTarget, [2]int{6, 14}, "kB/s", []int{250, 1250, 12_500}, narrowLinks},
	{"broken link", links, []target{onLeader, onLeader, onFollower}, [2]int{12, 22}, "", nil, breakLink},
	{"no outgoing traffic", links, oneMember, [2]int{4, 12}, "", nil, holdOutgoing},
	{"no incoming traffic", links, oneMember, [2]int{4, 12}, "", nil, holdIncoming},
	{"quorum lost by partition", links | processes, nil, outageSeconds, "ms apart", outageGaps, loseQuorum(isolate)},
	{"quorum lost by SIGSTOP", processes, nil, outageSeconds, "ms apart", outageGaps, loseQuorum(freeze)},
	{"quorum lost by kill -9", processes, nil, outageSeconds, "ms apart", outageGaps, loseQuorum(kill)},
	{"quorum lost by SIGTERM", processes, nil, outageSeconds, "ms apart", outageGaps, loseQuorum(terminate)},
	{"SIGSTOP", processes, anyTarget, [2]int{2, 12}, "", nil, suspend(freeze)},
	{"kill -9", processes, anyTarget, [2]int{1, 10}, "", nil, suspend(kill)},
	{"rolling restart", processes, nil, [2]int{}, "", nil, rollingRestart},
	{"planned stops of the leader", processes, nil, [2]int{}, "stops", []int{2, 3}, plannedStops},
	{"move-leader to a stalled follower", disks | links | processes, nil, [2]int{6, 12},
		"ms per sync", []int{100, 600}, moveLeaderToStalled},
	forwardingKill,
	{"leader refuses its peers", links, nil, [2]int{4, 12}, "of every 2", []int{1, 2}, refuseFollowers},
	{"compactions", 0, nil, [2]int{3, 8}, "", nil, compactions},
	{"full quota", 0, nil, [2]int{4, 7}, "", nil, fullQuota},
	{"burst of lists", manyLists, oneMember, [2]int{}, "lists", []int{200, 600, 800}, listBurst},
	{"burst of writes", 0, anyTarget, [2]int{}, "writes", []int{300, 1500}, writeBurst},
	{"stalled client", 0, anyTarget, [2]int{4, 12}, "lists", []int{5, 40}, stalledClient},
	{"distant clients", manyLists, oneMember, [2]int{}, "lists", []int{20, 180}, distantClients},
	{"mass cancellation", manyLists, anyTarget, [2]int{}, "calls", []int{60, 240}, massCancellation},
	{"changes of users and roles", 0, nil, [2]int{3, 8}, "", nil, changeUsers},
	{"busy CPUs", 0, nil, [2]int{2, 3}, "", nil, busyCPUs},
}

// forwardingKill also begins every second episode of a schedule with the setting mixed.
var forwardingKill = &kind{"kill -9 of the leader during forwarded writes", processes, nil, [2]int{1, 6}, "", nil,
	killWhileForwarding}

// volumeLoss is not drawn like the other kinds, because it needs the setting autoJoin.
var volumeLoss = &kind{"lost volume", processes, oneMember, [2]int{1, 6}, "", nil, lostVolume}

// One of the storeFaults is added to each episode of a schedule with the setting backup.
var storeFaults = []*kind{
	{"slow backup store", 0, nil, outageSeconds, "", nil, failStore(harness.S3Delay)},
	{"backup store refuses", 0, nil, outageSeconds, "", nil, failStore(harness.S3Deny)},
	{"backup store is down", 0, nil, outageSeconds, "", nil, failStore(harness.S3Reset)},
	{"backup store drops responses", 0, nil, outageSeconds, "", nil, failStore(harness.S3Drop)},
}

// The time for which the disks have stopped before the processes do.
var powerGaps = []int{0, 20, 200}

var (
	powerOne = &kind{"power loss of one member", processes | power, oneMember, [2]int{1, 4},
		"ms without syncs", powerGaps, powerLossOfOne}
	powerSeveral = &kind{"power loss of several members", processes | power, nil, [2]int{1, 4},
		"ms without syncs", powerGaps, powerLossOfSeveral}
	powerAll = &kind{"power loss of all members", processes | power, nil, [2]int{1, 4},
		"ms without syncs", powerGaps, powerLossOfAll}

	learnerAdded, learnerAddedWithCuts = changeKinds("added learner", nil, addLearner)
	voterAdded, voterAddedWithCuts     = changeKinds("added voter", nil, addVoter)
	replaced, replacedWithCuts         = changeKinds("replaced member", oneMember, replaceMember)
	shrunk, shrunkWithCuts             = changeKinds("down to one member and up", nil, shrinkAndGrow)
)

// changeKinds returns the kinds that run a script without and with a power loss after each answer.
func changeKinds(name string, targets []target, script func(*operator, condition)) (plain, withCuts *kind) {
	return &kind{name: name, controls: processes, targets: targets, apply: operate(script, false)},
		&kind{name: name + " with power losses", controls: processes | power, targets: targets, apply: operate(script, true)}
}

// The rotation begins the first episode, and every fourth after it. Consecutive seeds take turns, so that a batch has each kind several times.
// Its length and that of sizes have no common factor with the other periods in drawSchedule.
var (
	rotation = []*kind{powerAll, learnerAddedWithCuts, shrunk, powerOne, voterAddedWithCuts, replaced,
		powerSeveral, replacedWithCuts, learnerAdded, shrunkWithCuts, voterAdded}
	sizes = []int{3, 5, 3, 1, 3, 5, 3}
)

var allKinds = slices.Concat(kinds, rotation, []*kind{volumeLoss}, storeFaults)

// fits reports whether the kind makes sense for a cluster of that size. A single member has no links and no followers.
// It keeps its volume, because docs/guarantees.md assumes that the disks of a quorum survive.
func (k *kind) fits(size int) bool {
	needPeers := []*kind{forwardingKill, volumeLoss, powerOne, powerSeveral, shrunk, shrunkWithCuts}
	return size > 1 || k.controls&links == 0 && !slices.Contains(needPeers, k)
}

func kindNamed(t testing.TB, name string) *kind {
	i := slices.IndexFunc(allKinds, func(k *kind) bool { return k.name == name })
	if i < 0 {
		t.Fatalf("unknown kind of fault %q; stress/schedule.go lists the kinds", name)
	}
	return allKinds[i]
}

// A condition is a kind with its parameters.
type condition struct {
	*kind
	target   target
	delay    time.Duration // from the start of the episode
	duration time.Duration
	amount   int
	seed     int64 // of the choices that are made while the condition is applied
}

func (c condition) random() *rand.Rand { return rand.New(rand.NewSource(c.seed)) }

// tear selects the unsynced sectors that survive a power loss. For half of the conditions it is nil, and none survives.
func (c condition) tear() *rand.Rand {
	if c.seed%2 == 0 {
		return nil
	}
	return c.random()
}

// An episode is a set of overlapping conditions. Service must be restored after each episode.
type episode []condition

type schedule struct {
	seed     int64
	settings settings
	episodes []episode
}

const (
	conditionsMax = 3
	delayMax      = 4 * time.Second
)

// drawSchedule returns the same schedule for the same seed. A shorter one is a prefix of a longer one.
// If only is not nil, each episode consists of one condition of that kind. If size is 0, the seed decides it.
func drawSchedule(seed int64, episodes int, only *kind, size int) schedule {
	if size == 0 {
		if size = sizes[uint64(seed)%uint64(len(sizes))]; only != nil && !only.fits(size) {
			size = defaultSize
		}
	}
	random := rand.New(rand.NewSource(seed))
	s := schedule{seed: seed, settings: settings{
		size:   size,
		tokens: pick(random, []string{"", "simple", "jwt"}),
		tls:    random.Intn(2) == 0, memoryLimit: random.Intn(3) == 0,
		proxy: random.Intn(3) == 0, shortLog: random.Intn(2) == 0,
		guards: seed%2 == 1, autoJoin: seed%5 == 2 || only == volumeLoss,
		backup: seed%3 == 1 || slices.Contains(storeFaults, only),
	}}
	s.settings.balancer = random.Intn(2) == 0 && !s.settings.proxy
	// The settings that only Quorate has need it on all members.
	s.settings.mixed = seed%4 == 0 && size > 1 && !s.settings.autoJoin && !s.settings.backup
	s.settings.memoryLimit = s.settings.memoryLimit && !s.settings.mixed
	for i := range episodes {
		var first *kind
		if s.settings.autoJoin && i%2 == 1 && volumeLoss.fits(size) {
			first = volumeLoss
		}
		if s.settings.mixed && i%2 == 1 {
			first = forwardingKill
		}
		for turn := uint64(seed) + uint64(i/4); i%4 == 0 && (first == nil || !first.fits(size)); turn++ {
			first = rotation[turn%uint64(len(rotation))]
		}
		e := drawEpisode(random, size, first)
		if s.settings.backup {
			e = append(e, drawStoreFault(random))
		}
		if only != nil {
			e = episode{drawCondition(random, only, false)}
		}
		for j, c := range e {
			if size == 1 && c.target == onFollower {
				e[j].target = onLeader
			}
		}
		s.episodes = append(s.episodes, e)
	}
	return s
}

// drawEpisode begins the episode with a condition of the kind first, unless that is nil.
func drawEpisode(random *rand.Rand, size int, first *kind) episode {
	var e episode
	for range 1 + random.Intn(conditionsMax) {
		var candidates []*kind
		for _, k := range kinds {
			conflicts := func(c condition) bool { return c.kind == k || c.controls&k.controls != 0 }
			if k.fits(size) && !slices.ContainsFunc(e, conflicts) {
				candidates = append(candidates, k)
			}
		}
		k := pick(random, candidates)
		if len(e) == 0 && first != nil {
			k = first
		}
		e = append(e, drawCondition(random, k, len(e) > 0))
	}
	return e
}

func drawStoreFault(random *rand.Rand) condition {
	return drawCondition(random, pick(random, storeFaults), true)
}

func drawCondition(random *rand.Rand, k *kind, isDelayed bool) condition {
	c := condition{kind: k, target: pick(random, k.targets), amount: pick(random, k.amounts), seed: random.Int63()}
	c.duration = time.Duration(k.seconds[0]+random.Intn(k.seconds[1]-k.seconds[0]+1)) * time.Second
	if isDelayed {
		c.delay = time.Duration(random.Int63n(int64(delayMax))).Truncate(100 * time.Millisecond)
	}
	return c
}

// pick returns the zero value if there are no choices.
func pick[T any](random *rand.Rand, choices []T) (choice T) {
	if len(choices) == 0 {
		return choice
	}
	return choices[random.Intn(len(choices))]
}

func (c condition) String() string {
	text := c.name
	if c.unit != "" {
		text += fmt.Sprintf(" (%d %s)", c.amount, c.unit)
	}
	if c.target != "" {
		text += " on " + string(c.target)
	}
	if c.controls&power != 0 && c.tear() != nil {
		text += " with torn writes"
	}
	if c.delay > 0 {
		text += fmt.Sprintf(" after %s", c.delay)
	}
	if c.duration > 0 {
		text += fmt.Sprintf(" for %s", c.duration)
	}
	return text
}

func (e episode) String() string {
	var parts []string
	for _, c := range e {
		parts = append(parts, c.String())
	}
	return strings.Join(parts, " + ")
}

func (s settings) String() string {
	parts := []string{string(clusterOf(s.size)), "no users"}
	if s.tokens != "" {
		parts[1] = s.tokens + " tokens"
	}
	add := func(isSet bool, name string) {
		if isSet {
			parts = append(parts, name)
		}
	}
	add(s.tls, "TLS")
	add(s.memoryLimit, "memory limit")
	add(s.proxy, "gRPC proxy")
	add(s.balancer, "load balancer")
	add(s.shortLog, "short log")
	add(s.guards, "limits and audit log")
	add(s.autoJoin, "automatic joining")
	add(s.backup, "continuous backup")
	add(s.mixed, "one etcd member")
	return strings.Join(parts, ", ")
}

func (s schedule) String() string {
	text := fmt.Sprintf("seed %d: %s", s.seed, s.settings)
	for i, e := range s.episodes {
		text += fmt.Sprintf("\n  episode %d: %s", i+1, e)
	}
	return text
}
