package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/datadir"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/observe"
)

// launchForReplicas starts voters that have room for replicas.
func launchForReplicas(t *testing.T, network bool, mix clusters.Mix, flags ...string) *harness.Cluster {
	fixture.OwnTools(t)
	return harness.LaunchCluster(t, network, mix.Kinds(), append(flags, clusters.RoomForReplicas, "--bcrypt-cost=4")...)
}

// replicaOf prepares a replica with --auto-join, which the cluster does not know yet.
func replicaOf(t *testing.T, c *harness.Cluster, name string, flags ...string) *harness.Member {
	m := harness.Prepare(t, harness.Ours, slices.Concat(c.Flags, []string{"--replica", "--auto-join"}, flags)...)
	m.Name = name
	m.Initial = c.Members[0].Initial + "," + name + "=" + m.PeerURL()
	return m
}

func requireNoAlarm(t *testing.T, voter *clientv3.Client) {
	t.Helper()
	fixture.MustPut(t, voter, "writes", "continue")
	if alarms := expect.ResultOf(voter.AlarmList(t.Context()))(t).Alarms; len(alarms) > 0 {
		t.Fatalf("alarms are raised: %v", alarms)
	}
}

// TestReplicaAnswersAsAFollower uses each service through a replica of either product.
func TestReplicaAnswersAsAFollower(t *testing.T) {
	harness.Parallel(t)
	for _, mix := range []clusters.Mix{"QQQ", "EEE"} {
		t.Run(string(mix), func(t *testing.T) {
			harness.Parallel(t)
			c := launchForReplicas(t, false, mix)
			voter, must, ctx := c.Client(), expect.Succeeds(t), t.Context()
			replica := clusters.AddReplica(t, c)
			client := c.ClientOf(replica)

			events := client.Watch(clientv3.WithRequireLeader(ctx), "key", clientv3.WithRev(1))
			for i := range 50 {
				writer, reader := voter, client
				if i%2 == 1 {
					writer, reader = client, voter
				}
				fixture.MustPut(t, writer, "key", fmt.Sprint(i))
				if got := string(fixture.MustGet(t, reader, "key").Kvs[0].Value); got != fmt.Sprint(i) {
					t.Fatalf("read %s after the write of %d", got, i)
				}
			}
			for seen := 0; seen < 50; {
				response := <-events
				must(nil, response.Err())
				seen += len(response.Events)
			}
			session := expect.ResultOf(concurrency.NewSession(client))(t)
			must(nil, concurrency.NewMutex(session, "lock").Lock(ctx))
			must(client.KeepAliveOnce(ctx, session.Lease()))
			if lease := expect.ResultOf(client.TimeToLive(ctx, session.Lease(), clientv3.WithAttachedKeys()))(t); len(lease.Keys) != 1 {
				t.Errorf("the lease of the lock has the keys %q", lease.Keys)
			}
			must(nil, session.Close())
			must(client.Compact(ctx, 10))
			must(client.Defragment(ctx, replica.Endpoint()))
			must(replica.Etcdctl("endpoint", "health", "--cluster"))
			if ready := httpcall.Answer(replica.ClientURL() + "/readyz"); ready != "200 ok\n" {
				t.Errorf("/readyz answers %q", ready)
			}
			observe.AwaitStatus(t, replica, "a healthy replica", func(s observe.ClusterStatus) bool {
				return s.Voters == 3 && s.MayFail == 1 && s.Members[3].Role == "replica" && s.Members[3].State == "healthy"
			})

			// A proxy uses a replica that it is given. A synchronization finds only the voters.
			proxy := fixture.StartProxy(t, fixture.OwnTools(t).Ours, []string{replica.Endpoint()})
			if put := expect.ResultOf(pb.NewKVClient(proxy.Dial()).Put(ctx, &pb.PutRequest{Key: []byte("k")}))(t); put.Header.MemberId != c.MustID(replica) {
				t.Errorf("the proxy has used member %x", put.Header.MemberId)
			}
			must(nil, client.Sync(ctx))
			if found := client.Endpoints(); len(found) != 3 || slices.Contains(found, replica.ClientURL()) {
				t.Errorf("Sync has found %v", found)
			}

			fixture.EnableRoot(t, c, "pw")
			fixture.MustPut(t, c.ClientOf(replica), "after", "a login")
			c.Agree(3)
		})
	}
}

// TestReplicaThatIsCutOffHasNoLeader also covers the voters' loss of their quorum, which leaves all links intact.
func TestReplicaThatIsCutOffHasNoLeader(t *testing.T) {
	harness.Parallel(t)
	c := launchForReplicas(t, true, "QQ", "--heartbeat-interval=50", "--election-timeout=500")
	replica := clusters.AddReplica(t, c)
	fixture.EnableRoot(t, c, "pw")
	client := c.ClientOf(replica)
	for _, fault := range []func(){
		func() { c.Net.Isolate(replica, clusters.Hold) },
		func() { c.Others(c.WaitLeader(), replica)[0].Kill() },
	} {
		var events clientv3.WatchChan
		expect.Eventually(t, "a watch is open", func() bool {
			events = client.Watch(clientv3.WithRequireLeader(t.Context()), "key", clientv3.WithCreatedNotify())
			return (<-events).Created
		})
		fault()
		select {
		case response := <-events:
			if !errors.Is(response.Err(), rpctypes.ErrNoLeader) {
				t.Fatalf("the watch has received %+v", response)
			}
		case <-time.After(time.Minute):
			t.Fatal("a watch that requires a leader stays silent")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		_, loginError := client.Authenticate(ctx, "root", "pw")
		cancel()
		if health := httpcall.Answer(replica.ClientURL() + "/health"); loginError == nil || !strings.Contains(health, "NO LEADER") {
			t.Errorf("a login ends with %v, and /health answers %q", loginError, health)
		}
		expect.Succeeds(t)(client.Get(t.Context(), "key", clientv3.WithSerializable()))
		c.Net.Heal()
	}
}

// TestReplicaWithSmallQuotaStopsOnlyItsOwnWrites requires that it neither raises an alarm nor compacts.
func TestReplicaWithSmallQuotaStopsOnlyItsOwnWrites(t *testing.T) {
	harness.Parallel(t)
	c := launchForReplicas(t, false, "Q", "--auto-compaction-when-full")
	voter := c.Client()
	replica := clusters.AddReplica(t, c, "--quota-backend-bytes=1000000")
	client := c.ClientOf(replica)
	for range 30 {
		fixture.MustPut(t, voter, "key", strings.Repeat("x", 100_000))
		fixture.MustGet(t, client, "key")
	}
	if _, err := client.Put(t.Context(), "own", ""); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Errorf("a put at the full replica: %v", err)
	}
	awaitFinding(t, replica, "--quota-backend-bytes: ")
	requireNoAlarm(t, voter)
	expect.Succeeds(t)(voter.Get(t.Context(), "key", clientv3.WithRev(2)))

	// A voter does both, as soon as it is one.
	c.Promote(replica)
	fixture.WaitLogged(t, replica, "compacted the older half of the history")
	awaitFinding(t, replica, "--replica is still set on voters: "+replica.Name)
}

// awaitFinding runs `ctl doctor` until its report has a text. A busy member may not report its settings in time.
func awaitFinding(t *testing.T, m *harness.Member, text string) {
	t.Helper()
	expect.Eventually(t, "doctor reports "+text, func() bool {
		output, _ := runShell(t, "", "quorate ctl doctor --details --endpoints "+m.Endpoint())
		return strings.Contains(output, text)
	})
}

// TestReplicaWithOtherDataRaisesNoAlarm turns all of etcd's corruption checks on. The difference must only be reported.
func TestReplicaWithOtherDataRaisesNoAlarm(t *testing.T) {
	harness.Parallel(t)
	c := launchForReplicas(t, false, "QQ", "--corrupt-check-time=200ms", "--compact-hash-check-time=200ms",
		"--feature-gates=CompactHashCheck=true,InitialCorruptCheck=true")
	voter := c.Client()
	replica := clusters.AddReplica(t, c, "--feature-gates=CompactHashCheck=true,InitialCorruptCheck=false")
	for i := range 10 {
		fixture.MustPut(t, voter, fmt.Sprint("k", i), "v")
	}
	c.Settle()
	harness.MustStop(t, replica)
	expect.Succeeds(t)(nil, datadir.ChangeValue(harness.DBFile(replica.Dir)))
	c.Start(replica)
	harness.MustStop(t, c.Members[0])
	c.Start(c.Members[0])
	expect.Succeeds(t)(voter.Compact(t.Context(), 10))
	leader := c.WaitLeader()
	fixture.WaitLogged(t, leader, `"member-names":["`+replica.Name+`"]`)
	fixture.WaitLogged(t, leader, "successfully checked hash on whole cluster")
	checks := func() int { return strings.Count(c.WaitLeader().Log(), "finished peer corruption check") }
	before := checks()
	expect.Eventually(t, "the leader checks again", func() bool { return checks() >= before+2 })
	requireNoAlarm(t, voter)
}

// TestReplicaFaultsLeaveTheVoterWriting stalls a replica, damages its database, and fills its disk.
func TestReplicaFaultsLeaveTheVoterWriting(t *testing.T) {
	harness.Parallel(t)
	c := launchForReplicas(t, true, "Q", clusters.LagFlags...)
	first, voter := c.Members[0], c.Client()
	replica := clusters.AddReplica(t, c)
	rotten := strings.Repeat("rotten?", 1000)
	fixture.WhilePaused(t, replica, func() {
		clusters.FillLog(t, c, first, 2*clusters.LagEntries)
		for i := range 60 {
			fixture.MustPut(t, voter, fmt.Sprintf("rot/%03d", i), rotten)
		}
	})
	c.Agree(3)

	// Without a link, the replica stays damaged for as long as the test needs.
	harness.MustStop(t, replica)
	c.Start(replica)
	c.Net.Isolate(replica, clusters.Cut)
	flipBits(t, replica, rotten)
	readThrough(t, replica, rotten)
	kv := pb.NewKVClient(expect.ResultOf(replica.Plain())(t))
	_, readError := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("rot/000")})
	_, writeError := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
	if text := fmt.Sprint(readError, writeError); strings.Count(text, "not supported for learner") != 2 {
		t.Errorf("the damaged replica answers: %s", text)
	}
	requireNoAlarm(t, voter)
	c.Net.Heal()
	fixture.WaitLogged(t, replica, damageGone)
	c.Agree(3)

	harness.MustStop(t, replica)
	disk := fixture.SmallDisk(t, 200)
	t.Cleanup(replica.Kill)
	fixture.CopyAll(t, replica.Dir, filepath.Join(disk, "data"))
	replica.Dir = filepath.Join(disk, "data")
	c.Start(replica)
	if os.WriteFile(filepath.Join(disk, "ballast"), make([]byte, 200<<20), 0o600) == nil {
		t.Fatal("the disk is not full")
	}
	expect.Eventually(t, "the replica exits", func() bool {
		fixture.MustPut(t, voter, "more", strings.Repeat("x", 1_000_000))
		return !replica.Running()
	})
	requireNoAlarm(t, voter)
}

// TestReplicaLeavesRoomToReplaceAVoter also requires that a replica never promotes itself, even without its flag.
func TestReplicaLeavesRoomToReplaceAVoter(t *testing.T) {
	harness.Parallel(t)
	fixture.OwnTools(t)
	c := autoJoinCluster(t, "QQQ", "--max-learners=2")
	lost, forgetful, second := c.Members[2], replicaOf(t, c, "r1"), replicaOf(t, c, "r2", "--max-learners=3")
	spawnAll(t, forgetful)
	fixture.WaitLogged(t, forgetful, "a replica founds no cluster")
	c.Start(c.Members...)
	expect.Succeeds(t)(nil, forgetful.WaitReady(harness.StartTimeout))
	spawnAll(t, second)
	fixture.WaitLogged(t, second, "has --max-learners=2, so this replica would leave no place")
	// The reason begins with the refusal, not with the words for a failed request.
	fixture.WaitLogged(t, second, `"reason":"member \"m`)
	second.Kill()

	harness.MustStop(t, forgetful)
	flags := forgetful.Flags
	forgetful.Flags = slices.Concat(flags, []string{"--replica=false"})
	expect.Succeeds(t)(nil, forgetful.StartMember(true))

	// The flag on a voter that has lost its disk must not turn that voter into a replica.
	former, voterFlags := c.MustID(lost), lost.Flags
	loseVolume(t, lost)
	lost.Flags = slices.Concat(voterFlags, []string{"--replica"})
	spawnAll(t, lost)
	fixture.WaitLogged(t, lost, "would cost a voter")
	lost.Kill()
	lost.Flags = voterFlags
	spawnAll(t, lost)
	// This promotion takes as long as that of the former replica would, and has begun later.
	fixture.WaitLogged(t, lost, "this member was promoted to a voter")
	if status := expect.ResultOf(forgetful.Status())(t); !status.IsLearner || c.MustID(lost) == former {
		t.Fatal("the former replica votes, or the voter has its former ID")
	}

	// A replica replaces itself, although the limit has no place for a second one.
	loseVolume(t, forgetful)
	forgetful.Flags = flags
	harness.MustStart(t, forgetful)
	harness.MustStop(t, lost)
	lost.Flags = slices.Concat(voterFlags, []string{"--max-learners=1"})
	c.Start(lost)
	awaitFinding(t, lost, "--max-learners allows no more on "+lost.Name)
}

// TestReplicaRefusesAWrongMemberAdd starts a replica without --auto-join.
func TestReplicaRefusesAWrongMemberAdd(t *testing.T) {
	harness.Parallel(t)
	fixture.OwnTools(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("Q").Kinds())
	client := c.Client()
	for _, slip := range []struct {
		add     func(context.Context, []string) (*clientv3.MemberAddResponse, error)
		refusal string
	}{{client.MemberAddAsLearner, "set at least 2 on all members"}, {client.MemberAdd, "was added as a voter"}} {
		m := replicaOf(t, c, "r1", "--auto-join=false", clusters.RoomForReplicas)
		m.Existing = true
		added := expect.ResultOf(slip.add(t.Context(), []string{m.PeerURL()}))(t).Member
		spawnAll(t, m)
		fixture.ExpectRefusal(t, m, slip.refusal)
		if added.IsLearner {
			expect.Succeeds(t)(client.MemberRemove(t.Context(), added.ID))
		}
	}
}
