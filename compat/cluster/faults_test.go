package cluster

import (
	"fmt"
	"math/rand"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/measure"
	"quorate/compat/linear"
)

// fault is a network fault, together with the members that must keep serving during it.
type fault struct {
	name string
	// strike applies the fault, and returns the members that still form a connected majority.
	strike func(c *harness.Cluster, leader, follower *harness.Member) []*harness.Member
}

var networkFaults = []fault{
	{"the leader is cut off", func(c *harness.Cluster, leader, _ *harness.Member) []*harness.Member {
		c.Net.Isolate(leader, clusters.Cut)
		return c.Others(leader)
	}},
	{"the leader's packets are lost both ways", func(c *harness.Cluster, leader, _ *harness.Member) []*harness.Member {
		c.Net.Isolate(leader, clusters.Hold)
		return c.Others(leader)
	}},
	{"a follower is cut off", func(c *harness.Cluster, _, follower *harness.Member) []*harness.Member {
		c.Net.Isolate(follower, clusters.Cut)
		return c.Others(follower)
	}},
	{"a follower's packets are lost both ways", func(c *harness.Cluster, _, follower *harness.Member) []*harness.Member {
		c.Net.Isolate(follower, clusters.Hold)
		return c.Others(follower)
	}},
	{"the leader hears nobody", func(c *harness.Cluster, leader, _ *harness.Member) []*harness.Member {
		for _, m := range c.Others(leader) {
			c.Net.Set(m, leader, clusters.Hold)
		}
		return c.Others(leader)
	}},
	{"nobody hears the leader", func(c *harness.Cluster, leader, _ *harness.Member) []*harness.Member {
		for _, m := range c.Others(leader) {
			c.Net.Set(leader, m, clusters.Hold)
		}
		return c.Others(leader)
	}},
	{"a follower does not hear the leader", func(c *harness.Cluster, leader, follower *harness.Member) []*harness.Member {
		c.Net.Set(leader, follower, clusters.Hold)
		return c.Others(follower)
	}},
	{"the leader does not hear a follower", func(c *harness.Cluster, leader, follower *harness.Member) []*harness.Member {
		c.Net.Set(follower, leader, clusters.Hold)
		return c.Others(follower)
	}},
	{"200 ms delay", func(c *harness.Cluster, _, _ *harness.Member) []*harness.Member {
		c.Net.All(harness.Link{Delay: 200 * time.Millisecond})
		return c.Members
	}},
	{"5 % loss", func(c *harness.Cluster, _, _ *harness.Member) []*harness.Member {
		c.Net.All(harness.Link{Loss: 0.05})
		return c.Members
	}},
}

// faultMax is the timeout for a majority to serve again during a fault. Detecting a dead connection takes five seconds,
// and an election follows.
const faultMax = 20 * time.Second

// faultWrites is the number of writes that must succeed through every connected member, to show steady progress.
const faultWrites = 3

// TestLinearizableUnderNetworkFaults injects every kind of network fault between the members. The clients' history must
// be linearizable, and any connected majority must keep serving.
func TestLinearizableUnderNetworkFaults(t *testing.T) {
	harness.Parallel(t)
	faults := harness.Scaled(t, "faults", 4, 60)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) { clusterFaults(t, m, faults) }, "QQE")
}

func clusterFaults(t *testing.T, m clusters.Mix, faults int) {
	seed := harness.Seed(t)
	random := rand.New(rand.NewSource(seed))
	c := harness.LaunchCluster(t, true, m.Kinds())
	l := startLoad(t, c, 3, seed)
	r := startRegisters(c, seed)
	longest := map[string]time.Duration{}
	var order []int // shuffled; every fault occurs once before any repeats
	for len(order) < faults {
		order = append(order, random.Perm(len(networkFaults))...)
	}
	for _, at := range order[:faults] {
		one := networkFaults[at]
		leader := c.WaitLeader()
		others := c.Others(leader)
		majority := one.strike(c, leader, others[random.Intn(len(others))])
		begun := time.Now()
		err := r.live(c, majority, faultWrites, faultMax)
		longest[one.name] = max(longest[one.name], time.Since(begun))
		// Wait long enough for an isolated member to notice the fault, and then heal it at a random moment.
		pause := harness.ElectionTimeout + time.Duration(random.Intn(1000))*time.Millisecond
		time.Sleep(max(0, pause-time.Since(begun)))
		c.Net.Heal()
		if err != nil {
			t.Errorf("%s (%s leads): %v", one.name, leader.Kind, err)
		}
		if err := r.live(c, c.Members, faultWrites, faultMax); err != nil {
			t.Fatalf("after %s: %v", one.name, err)
		}
	}
	finishRegisters(t, c, r, l)
	for _, one := range networkFaults {
		if longest[one.name] == 0 {
			continue
		}
		t.Logf("evidence: %s: %s: %d writes through each connected member within %s", m, one.name,
			faultWrites, measure.RoundMillis(longest[one.name]))
	}
}

// finishRegisters stops both workloads and checks the responses that they received.
func finishRegisters(t *testing.T, c *harness.Cluster, r *registers, l *harness.Load) {
	t.Helper()
	operations := r.finish()
	clusters.Finish(t, c, l, 100)
	history := c.SameHistory(c.Settle())
	settled := linear.Settle(t, operations, history)
	linear.CheckOrder(t, settled, history)
	linear.Search(t, settled)
	t.Logf("evidence: %d operations on registers, %d of them with an unknown end, linearizable",
		len(operations), unknown(operations))
}

func unknown(operations []linear.Operation) int {
	count := 0
	for _, o := range operations {
		if o.Back == linear.Forever {
			count++
		}
	}
	return count
}

// TestLinearizableUnderRandomFaultsAndKills changes the network and kills members at random, without waiting for
// anything.
func TestLinearizableUnderRandomFaultsAndKills(t *testing.T) {
	harness.Parallel(t)
	strokes := harness.Scaled(t, "random faults", 8, 300)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) { nemesis(t, m, strokes) }, "QQQ")
}

func nemesis(t *testing.T, m clusters.Mix, strokes int) {
	seed := harness.Seed(t)
	random := rand.New(rand.NewSource(seed))
	c := harness.LaunchCluster(t, true, m.Kinds(), "--snapshot-count=200", "--snapshot-catchup-entries=50")
	l := clusters.StartPatientLoad(t, c, 3, seed, 2*time.Minute) // the majority may be gone for long
	r := startRegisters(c, seed)
	var dead []*harness.Member
	for range strokes {
		a, b := c.Members[random.Intn(len(c.Members))], c.Members[random.Intn(len(c.Members))]
		switch n := random.Intn(10); {
		case n < 2:
			c.Net.Isolate(a, []harness.Link{clusters.Cut, clusters.Hold}[random.Intn(2)])
		case n < 5:
			c.Net.Set(a, b, []harness.Link{clusters.Cut, clusters.Hold, {Delay: 300 * time.Millisecond}, {Loss: 0.2}}[random.Intn(4)])
		case n < 7:
			c.Net.Heal()
		case n < 9 && a.Running():
			a.Kill()
			dead = append(dead, a)
		default:
			for _, m := range dead {
				if err := m.Spawn(); err != nil {
					t.Fatal(err)
				}
			}
			dead = nil
		}
		time.Sleep(time.Duration(random.Intn(1500)) * time.Millisecond)
	}
	c.Net.Heal()
	for _, m := range c.Members {
		if !m.Running() {
			if err := m.Spawn(); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, m := range c.Members {
		if err := m.WaitReady(harness.StartTimeout); err != nil {
			t.Fatalf("%s, %s: %v\n%s", m.Name, m.Kind, err, m.LogTail(40))
		}
	}
	if err := r.live(c, c.Members, faultWrites, faultMax); err != nil {
		t.Fatal(err)
	}
	finishRegisters(t, c, r, l)
	t.Logf("evidence: %s: %s", m, fmt.Sprintf("%d random strokes, seed %d", strokes, seed))
}
