package monitoring

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// awaitOverview polls until the overview contains all parts, and returns it.
func (c *webConsole) awaitOverview(parts ...string) (body string) {
	c.t.Helper()
	expect.Eventually(c.t, fmt.Sprint("the overview has ", parts), func() bool {
		body = c.post("quorate/v1/overview", "{}").body
		return expect.ContainsAll(body, parts)
	})
	return body
}

// TestConsoleAsksEachMemberForItsTrouble has peer ports that check no certificates, and so do not serve the record.
func TestConsoleAsksEachMemberForItsTrouble(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepare(2)
	client := d.ClientOf(d.start())
	expect.Succeeds(t)(client.UserAdd(t.Context(), "bob", "pw"))
	fixture.EnableRoot(t, d.Cluster, "pw")
	login := &pb.AuthenticateRequest{Name: "PRIVATE", Password: "pw"}
	if _, err := pb.NewAuthClient(client.ActiveConnection()).Authenticate(t.Context(), login); err == nil {
		t.Fatal("an unknown user has logged in")
	}
	localConsole(t, d.flags[0], "--user=root:pw").awaitOverview("m2 logged", "PRIVATE")
	if body := localConsole(t, d.flags[0], "--user=bob:pw").awaitOverview("needs the role root"); strings.Contains(body, "PRIVATE") {
		t.Errorf("bob reads the record: %s", body)
	}
}

// TestPollingEtcdLeavesNoTrace requires that the console's polls neither log in nor add any other entry to the log.
func TestPollingEtcdLeavesNoTrace(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Real}
	d.prepareTLS(1)
	m := d.start()
	fixture.EnableRoot(t, d.Cluster, "pw")
	c := localConsole(t, append(d.flags, "--user=root:pw")...)
	index := func() string {
		_, rest, _ := strings.Cut(c.awaitOverview(`"raftTerm"`, `"counters"`), `"raftIndex":`)
		return strings.Split(rest, ",")[0]
	}
	// The console asks for the status of authentication twice a minute, so one poll may add an entry.
	seen, rejected := map[string]bool{index(): true}, strings.Count(m.Log(), "rejected connection")
	for range 5 {
		seen[index()] = true
	}
	if len(seen) > 2 || strings.Count(m.Log(), "rejected connection") != rejected {
		t.Errorf("the polls have seen the indexes %v, and the log is\n%s", seen, m.Log())
	}
}

// TestLocalSocketServesAllTools asks a voter that has lost its quorum, and a learner that has never received a member list.
func TestLocalSocketServesAllTools(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepare(2, "--election-timeout=1000")
	lost, voter := d.start(), d.Members[0]
	learner := harness.Prepare(t, harness.Ours, "--election-timeout=500", "--heartbeat-interval=50")
	learner.Name, learner.Existing = "new", true
	learner.Initial = voter.Initial + ",new=" + learner.PeerURL()
	expect.Succeeds(t)(d.ClientOf(voter).MemberAddAsLearner(t.Context(), []string{learner.PeerURL()}))
	d.Settle()
	lost.Kill()
	voter.Kill()
	d.must(voter.Spawn())
	socket := func(m *harness.Member) []string {
		path := filepath.Join(m.Dir, "member/local.sock")
		expect.Eventually(t, "the socket is open", func() bool { return len(expect.ResultOf(filepath.Glob(path))(t)) > 0 })
		return []string{"--endpoints=unix:" + path, "--command-timeout=2s"}
	}
	d.flags = socket(voter)
	d.must(learner.Spawn())
	recalls := func(args ...string) {
		t.Helper()
		expect.Eventually(t, fmt.Sprint(args, " shows the member's record"), func() bool {
			return strings.Contains(fmt.Sprint(d.report(args...).recent), "recent-link")
		})
	}
	recalls("cluster", "status")
	localConsole(t, d.flags[0]).awaitOverview(`"kind":"no-quorum"`, `"kind":"recent-link"`, "m2 is unreachable")
	d.flags = socket(learner)
	recalls("doctor")
}
