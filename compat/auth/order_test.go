package auth

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// TestOrderOfPermissionsSplitsNoCluster lets etcd's unstable sort swap two permissions on one member, and then lowers
// the rights of one of them. Two roles are small again by then. One of them is changed beside etcd, which tells no
// order. The other is changed after etcd's replacement, when only the members' comparison shows its order.
func TestOrderOfPermissionsSplitsNoCluster(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQE").Kinds(), fixture.CheapBcrypt...)
	ctx, client := t.Context(), c.ClientOf(c.Members[0])
	grant := func(role, key, end string, rights clientv3.PermissionType) {
		expect.Succeeds(t)(client.RoleGrantPermission(ctx, role, key, end, rights))
	}
	read, both := clientv3.PermissionType(clientv3.PermRead), clientv3.PermissionType(clientv3.PermReadWrite)
	others := strings.Fields("a0 a1 a2 a3 a4 z0 z1 z2 z3 z4 a5")
	for _, role := range []string{"large", "small", "shrunk"} {
		expect.Succeeds(t)(client.RoleAdd(ctx, role))
		grant(role, "m", "", both)
		grant(role, "m", "n", read)
		for _, key := range others {
			grant(role, key, "", read)
		}
	}
	for _, key := range others {
		expect.Succeeds(t)(client.RoleRevokePermission(ctx, "small", key, ""))
		expect.Succeeds(t)(client.RoleRevokePermission(ctx, "shrunk", key, ""))
	}
	listed := func(m *harness.Member, role string) (rights []string) {
		for _, perm := range expect.ResultOf(c.ClientOf(m).RoleGet(ctx, role))(t).Perm {
			if string(perm.Key) == "m" {
				rights = append(rights, fmt.Sprintf("%q %s", perm.RangeEnd, perm.PermType))
			}
		}
		return rights
	}
	lower := func(role string) {
		if slices.Equal(listed(c.Members[0], role), listed(c.Members[2], role)) {
			t.Fatalf("etcd has kept the order of the role %s, so this test shows nothing", role)
		}
		grant(role, "m", "", read)
		for _, m := range c.Members {
			if rights := listed(m, role); !slices.Equal(rights, []string{`"n" READ`, `"" READ`}) {
				t.Errorf("%s has the rights %q in the role %s", m.Name, rights, role)
			}
		}
	}
	lower("large")
	lower("small")

	harness.MustStop(t, c.Members[2])
	c.Members[2].Kind = harness.Ours
	c.Start(c.Members[2])
	rounds := func() float64 {
		return observe.MetricOf(t, c.Members[0].ClientURL()+"/metrics", "quorate_data_comparisons_total")
	}
	before := rounds()
	expect.Eventually(t, "the members have compared their digests", func() bool { return rounds() >= before+2 })
	lower("shrunk")

	// The same doubt keeps an inverted range out of the log, even within a permission.
	grant("large", "m", "n", both)
	for _, user := range []string{"root", "large"} {
		expect.Succeeds(t)(client.UserAdd(ctx, user, "secret"))
		expect.Succeeds(t)(client.UserGrantRole(ctx, user, user))
	}
	expect.Succeeds(t)(client.AuthEnable(ctx))
	user := expect.ResultOf(clientv3.New(clientv3.Config{
		Endpoints: harness.Endpoints(c.Members[:1]), Username: "large", Password: "secret",
	}))(t)
	defer user.Close()
	expect.Succeeds(t)(user.Delete(ctx, "m1", clientv3.WithRange("m2")))
	expect.Succeeds(t)(user.Get(ctx, "m2", clientv3.WithRange("m1")))
	if _, err := user.Delete(ctx, "m2", clientv3.WithRange("m1")); !strings.Contains(fmt.Sprint(err), "permission denied") {
		t.Errorf("deleting an inverted range: %v", err)
	}
}
