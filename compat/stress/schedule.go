package stress

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"time"

	"quorate/compat/harness"
)

// settings apply to a cluster for an entire schedule.
type settings struct {
	tokens      string // "simple" or "jwt"; empty without users
	tls         bool   // for clients and between members
	memoryLimit bool   // Quorate only; etcd remains unlimited
	proxy       bool   // the product's own gRPC proxy serves a part of the clients
	shortLog    bool   // a member that was away needs a snapshot
	guards      bool   // Quorate only: limits and an audit log; with users, one of them exceeds its rate
	autoJoin    bool   // members lose their volumes; Quorate runs with --auto-join, and etcd has an operator
	backup      bool   // Quorate only: a continuous backup, whose store fails in each episode
	mixed       bool   // one member of Quorate's cluster is etcd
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
	manyLists // two floods of lists at once would only measure the machine
)

// A kind describes one type of condition.
type kind struct {
	name     string
	weight   int // how often it is drawn, relative to the others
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
	// The time between the losses of the first and the second member.
	outageGaps = []int{0, 500, 2500}
)

// These kinds slow members down, but leave all of them running and connected.
var (
	diskSlowdown = &kind{"slow disk", 4, disks, []target{onLeader, onFollower, onAll, onAll}, [2]int{10, 18},
		"ms per sync", []int{100, 600, 1100, 1500}, slowDisk}
	linkSlowdown = &kind{"slow links", 2, links, anyTarget, [2]int{6, 14}, "ms", []int{30, 150, 400}, slowLinks}
	cpuSlowdown  = &kind{"busy CPUs", 1, 0, nil, [2]int{2, 3}, "", nil, busyCPUs}
)

var kinds = []*kind{
	diskSlowdown,
	{"stalled disk", 2, disks, anyTarget, [2]int{3, 12}, "", nil, stalledDisk},
	linkSlowdown,
	{"no outgoing traffic", 1, links, oneMember, [2]int{4, 12}, "", nil, holdOutgoing},
	{"no incoming traffic", 1, links, oneMember, [2]int{4, 12}, "", nil, holdIncoming},
	{"quorum lost by partition", 1, links | processes, nil, outageSeconds, "ms apart", outageGaps,
		loseQuorum(isolate, isolate)},
	{"quorum lost by SIGSTOP", 1, processes, nil, outageSeconds, "ms apart", outageGaps,
		loseQuorum(freeze, freeze)},
	{"quorum lost by kill -9", 1, processes, nil, outageSeconds, "ms apart", outageGaps,
		loseQuorum(kill, kill)},
	stopOfQuorum,
	{"SIGSTOP", 2, processes, anyTarget, [2]int{2, 12}, "", nil, suspend(freeze)},
	{"kill -9", 2, processes, anyTarget, [2]int{1, 10}, "", nil, suspend(kill)},
	restartOfAll,
	restartsOfLeader,
	forwardingKill,
	{"one follower reset and refused by the leader", 2, links, nil, [2]int{2, 8}, "", nil, refuseFollower},
	{"compactions", 2, 0, nil, [2]int{3, 8}, "", nil, compactions},
	quotaExhaustion,
	{"burst of lists", 2, manyLists, oneMember, [2]int{}, "lists", []int{200, 600, 800}, listBurst},
	{"burst of writes", 1, 0, anyTarget, [2]int{}, "writes", []int{300, 1500}, writeBurst},
	{"stalled client", 2, 0, anyTarget, [2]int{4, 12}, "lists", []int{5, 40}, stalledClient},
	{"mass cancellation", 2, manyLists, anyTarget, [2]int{}, "calls", []int{60, 240}, massCancellation},
	{"changes of users and roles", 2, 0, nil, [2]int{3, 8}, "", nil, changeUsers},
	cpuSlowdown,
}

// These kinds make planned stops.
var (
	restartOfAll     = &kind{"rolling restart", 2, processes, nil, [2]int{}, "", nil, rollingRestart}
	restartsOfLeader = &kind{"planned stops of the leader", 2, processes, nil, [2]int{}, "stops", []int{2, 3},
		plannedStops}
	stopOfQuorum = &kind{"quorum lost by SIGTERM", 1, processes, nil, outageSeconds, "ms apart", outageGaps,
		terminateQuorum}
)

var quotaExhaustion = &kind{"full quota", 2, 0, nil, [2]int{4, 7}, "", nil, fullQuota}

// forwardingKill also begins every second episode of a schedule with the setting mixed.
var forwardingKill = &kind{"kill -9 of the leader during forwarded writes", 2, processes, nil, [2]int{1, 6}, "", nil,
	killWhileForwarding}

// volumeLoss is not drawn like the other kinds, because it needs the setting autoJoin.
var volumeLoss = &kind{"lost volume", 0, processes, oneMember, [2]int{1, 6}, "", nil, lostVolume}

// stalledTransfer begins the schedules whose seeds end in 1.
var stalledTransfer = &kind{"move-leader to a stalled follower", 0, disks | links | processes, nil, [2]int{6, 12},
	"ms per sync", []int{100, 600}, moveLeaderToStalled}

// One of the storeFaults is added to each episode of a schedule with the setting backup.
var storeFaults = []*kind{
	{"slow backup store", 0, 0, nil, outageSeconds, "", nil, failStore(harness.S3Delay)},
	{"backup store refuses", 0, 0, nil, outageSeconds, "", nil, failStore(harness.S3Deny)},
	{"backup store is down", 0, 0, nil, outageSeconds, "", nil, failStore(harness.S3Reset)},
	{"backup store drops responses", 0, 0, nil, outageSeconds, "", nil, failStore(harness.S3Drop)},
}

// A condition is a kind with its parameters.
type condition struct {
	*kind
	target   target
	delay    time.Duration // from the start of the episode
	duration time.Duration
	amount   int
}

// An episode is a set of overlapping conditions. Service must be restored after each episode.
type episode []condition

// startOf returns the time from the start of the episode until a condition is applied. If the episode has planned stops,
// the other conditions also wait for etcd's lead time.
func (e episode) startOf(c condition, leadTime time.Duration) time.Duration {
	isPlannedStop := func(c condition) bool {
		return c.kind == restartOfAll || c.kind == restartsOfLeader || c.kind == stopOfQuorum
	}
	if slices.ContainsFunc(e, isPlannedStop) && !isPlannedStop(c) {
		return leadTime + c.delay
	}
	return c.delay
}

// isSlowdown reports whether the episode has slow disks, slow links or busy CPUs, and no other fault of a disk, a link
// or a process.
func (e episode) isSlowdown() bool {
	slows := func(c condition) bool {
		return c.kind == diskSlowdown || c.kind == linkSlowdown || c.kind == cpuSlowdown
	}
	interrupts := func(c condition) bool { return !slows(c) && c.controls&(disks|links|processes) != 0 }
	return slices.ContainsFunc(e, slows) && !slices.ContainsFunc(e, interrupts)
}

// slowsLeaderDisk reports whether the episode slows or stalls the disk of the leader alone.
func (e episode) slowsLeaderDisk() bool {
	return slices.ContainsFunc(e, func(c condition) bool { return c.controls&disks != 0 && c.target == onLeader })
}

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
func drawSchedule(seed int64, episodes int) schedule {
	random := rand.New(rand.NewSource(seed))
	s := schedule{seed: seed, settings: settings{
		tokens: pick(random, []string{"", "simple", "jwt"}),
		tls:    random.Intn(2) == 0, memoryLimit: random.Intn(3) == 0,
		proxy: random.Intn(3) == 0, shortLog: random.Intn(2) == 0,
		guards: seed%2 == 1, autoJoin: seed%5 == 2, backup: seed%3 == 1,
	}}
	// The settings that only Quorate has need it on all members.
	s.settings.mixed = seed%4 == 0 && !s.settings.autoJoin && !s.settings.backup
	s.settings.memoryLimit = s.settings.memoryLimit && !s.settings.mixed
	// With a source of their own, the faults of the store do not change the other conditions of a seed.
	storeRandom := rand.New(rand.NewSource(^seed))
	for i := range episodes {
		var first *kind
		if s.settings.autoJoin && i%2 == 0 {
			first = volumeLoss
		}
		if s.settings.mixed && i%2 == 0 {
			first = forwardingKill
		}
		if seed%10 == 1 && i == 0 {
			first = stalledTransfer
		}
		e := drawEpisode(random, first)
		if s.settings.backup {
			e = append(e, drawCondition(storeRandom, pick(storeRandom, storeFaults), true))
		}
		s.episodes = append(s.episodes, e)
	}
	return s
}

// drawEpisode begins the episode with a condition of the kind first, unless that is nil.
func drawEpisode(random *rand.Rand, first *kind) episode {
	var e episode
	for range 1 + random.Intn(conditionsMax) {
		var candidates []*kind
		for _, k := range kinds {
			conflicts := func(c condition) bool { return c.kind == k || c.controls&k.controls != 0 }
			if !slices.ContainsFunc(e, conflicts) {
				candidates = append(candidates, slices.Repeat([]*kind{k}, k.weight)...)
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

func drawCondition(random *rand.Rand, k *kind, isDelayed bool) condition {
	c := condition{kind: k, target: pick(random, k.targets), amount: pick(random, k.amounts)}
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
	parts := []string{"no users"}
	if s.tokens != "" {
		parts[0] = s.tokens + " tokens"
	}
	add := func(isSet bool, name string) {
		if isSet {
			parts = append(parts, name)
		}
	}
	add(s.tls, "TLS")
	add(s.memoryLimit, "memory limit")
	add(s.proxy, "gRPC proxy")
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

// command repeats the schedule.
func (s schedule) command() string {
	return fmt.Sprintf("cd compat && COMPAT_STRESS_SEEDS=%d COMPAT_STRESS_EPISODES=%d "+
		"go test -v -count=1 -timeout=1h -run '^TestStress$' .", s.seed, len(s.episodes))
}
