package monitoring

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/testcert"
)

// overviewMember is the part of a quorate.v1.MemberState that the tests check.
type overviewMember struct {
	Member struct{ Name string }
	Status *struct {
		Leader  uint64 `json:"leader,string"`
		Applied uint64 `json:"raftAppliedIndex,string"`
		DBSize  int64  `json:"dbSize,string"`
	}
	Error, Role    string
	Diverged       []string
	IsReachable    bool   `json:"is_reachable"`
	QuorateVersion string `json:"quorate_version"`
	Counters       struct {
		Keys      int64 `json:"keys,string"`
		Syncs     int64 `json:"wal_syncs,string"`
		SyncUs    int64 `json:"wal_sync_us,string"`
		Commits   int64 `json:"database_commits,string"`
		Elections int64 `json:"leader_changes,string"`
	}
	Backup *struct {
		Revision int64 `json:"restorable_revision,string"`
	}
}

// askOverview returns the caller's name, and the members by their names.
func askOverview(t *testing.T, m *harness.Member, token string) (string, map[string]overviewMember) {
	t.Helper()
	response := observe.PostExplorer(t, m, "overview", token, "{}")
	defer response.Body.Close()
	var overview struct {
		Members       []overviewMember
		User, Message string
	}
	if err := json.NewDecoder(response.Body).Decode(&overview); err != nil || response.StatusCode != http.StatusOK {
		t.Errorf("overview: %s %q, %v", response.Status, overview.Message, err)
	}
	members := map[string]overviewMember{}
	for _, member := range overview.Members {
		members[member.Member.Name] = member
	}
	return overview.User, members
}

// TestOverviewReportsSilentAndDeadMembers asks a member of a mixed cluster that demands certificates on all advertised
// ports. Then one member falls silent and another dies, which costs the quorum.
func TestOverviewReportsSilentAndDeadMembers(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	flags := []string{"--bcrypt-cost=4"}
	for _, port := range []string{"--", "--peer-"} {
		flags = append(flags, port+"cert-file="+s.Path("good.pem"), port+"key-file="+s.Path("good-key.pem"),
			port+"trusted-ca-file="+s.Path("ca.pem"), port+"client-cert-auth")
	}
	c := harness.NewCluster(t, false, clusters.Mix("QQE").Kinds())
	testcert.Secure(c, flags...)
	for _, m := range c.Members {
		url := fixture.LocalURL("https", harness.FreePort())
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+url, "--advertise-client-urls="+url)
	}
	asked, other, etcd := c.Members[0], c.Members[1], c.Members[2]
	other.Env = []string{"ETCD_BACKUP_TO=file://" + t.TempDir()}
	c.Start(c.Members...)
	c.MoveLeader(etcd)
	leader := c.MustID(etcd)
	for i := range 3 {
		fixture.MustPut(t, c.ClientOf(asked), fmt.Sprint(i), "v")
	}
	admin := apicase.NewCaller(t, asked)
	admin.Guarded()
	if response := observe.PostExplorer(t, asked, "overview", "", "{}"); response.StatusCode == http.StatusOK {
		t.Error("a caller without a user got an overview")
	}
	token := admin.Login("bob", "bob!")

	expect.Eventually(t, "every member reports the same state", func() bool {
		user, members := askOverview(t, asked, token)
		if user != "bob" || len(members) != 3 {
			t.Fatalf("user %q got %+v", user, members)
		}
		for _, m := range c.Members {
			it := members[m.Name]
			if it.Status == nil || it.Status.Leader != leader || it.Status.Applied < 10 || it.Status.DBSize == 0 ||
				it.Counters.Keys != 3 || min(it.Counters.Syncs, it.Counters.SyncUs, it.Counters.Commits, it.Counters.Elections) == 0 {
				t.Logf("%+v %+v", it, it.Status)
				time.Sleep(200 * time.Millisecond)
				return false
			}
			if !it.IsReachable || (it.QuorateVersion == "") != (m == etcd) || (it.Backup != nil) != (m == other) {
				t.Fatalf("wrong facts: %+v", it)
			}
		}
		return members[other.Name].Backup.Revision == 4
	})

	// Rounds are at least half a second apart, however many clients ask.
	scrapes := func() (count int) {
		response, err := http.Get(etcd.ClientURL() + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		page, _ := io.ReadAll(response.Body)
		_, rest, _ := strings.Cut(string(page), "\npromhttp_metric_handler_requests_total{code=\"200\"} ")
		if _, err := fmt.Sscan(rest, &count); err != nil {
			t.Fatal(err)
		}
		return count
	}
	began, before := time.Now(), scrapes()
	var clients sync.WaitGroup
	for range 10 {
		clients.Go(func() {
			for range 20 {
				askOverview(t, asked, token)
			}
		})
	}
	clients.Wait()
	if rounds := scrapes() - before - 1; rounds > 2+int(time.Since(began)/(500*time.Millisecond)) {
		t.Errorf("200 calls in %v made %d rounds", time.Since(began), rounds)
	}

	fixture.SignalMember(t, other, syscall.SIGSTOP)
	etcd.Kill()
	expect.Eventually(t, "the silent and the dead member are shown as such", func() bool {
		_, members := askOverview(t, asked, token)
		silent, dead := members[other.Name], members[etcd.Name]
		if members[asked.Name].Status == nil {
			t.Fatalf("the asked member has no status: %+v", members)
		}
		return !silent.IsReachable && silent.Status == nil && strings.Contains(silent.Error, "time") &&
			!dead.IsReachable && strings.Contains(dead.Error, "refused") && members[asked.Name].Status.Leader == 0
	})
}
