//go:build chart && full

package chart

import (
	"fmt"
	"maps"
	"math/rand"
	"os"
	"slices"
	"syscall"
	"testing"

	"quorate/compat/harness"
)

// TestWholeLifecycle runs all events on one cluster, with the chart's default pauses.
func TestWholeLifecycle(t *testing.T) {
	t.Parallel()
	for name, values := range map[string][]string{"plain": nil, "secure": secure} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := install(t, rand.Perm(3), values...)
			r.loseVolume(0)
			r.killAll()
			r.scale("upgrade", 5)
			r.loseVolume(3)
			r.moveLeader(4)
			r.scale("rollback", 3)
			r.rollOut()
			r.deleteClaim(3)
			r.deleteClaim(4)
			r.scale("upgrade", 5)
			r.scale("upgrade", 1)
			r.killAll()
		})
	}
}

func TestEveryStartOrder(t *testing.T) {
	t.Parallel()
	for _, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		t.Run(fmt.Sprint(order), func(t *testing.T) { install(t, order) })
	}
}

func TestGrowingFromOneMember(t *testing.T) {
	t.Parallel()
	install(t, []int{0}).scale("upgrade", 3)
}

func TestOtherSettings(t *testing.T) {
	t.Parallel()
	for name, values := range map[string][]string{
		"no client certificates": slices.Concat(secure, []string{"tls.client.requireCertificate=false"}),
		"self-signed peers":      slices.Concat(secure, []string{"tls.peer.selfSigned=true"}),
		"password without TLS":   {"auth.existingSecret=" + rootSecret},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := install(t, rand.Perm(3), values...)
			r.requireAuthentication()
			r.loseVolume(1)
		})
	}
}

func TestWithoutVolumes(t *testing.T) {
	t.Parallel()
	r := install(t, rand.Perm(3), "persistence.enabled=false")
	r.deletePod(2, syscall.SIGTERM)
	r.reconcile()
	r.check("a pod was deleted", 2)
}

// TestTakeover upgrades a running release of real etcd, in the layout of Bitnami's chart, to Quorate's chart.
func TestTakeover(t *testing.T) {
	t.Parallel()
	for name, build := range map[string]func() (string, error){"3.5": harness.Etcd35, "3.6": harness.Etcd36} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			program, err := build()
			must(t, err)
			r := &release{cluster: newCluster(t)}
			r.images["etcd"] = program
			r.secrets["kv-etcd-jwt-token"] = map[string][]byte{"jwt-token.pem": []byte(run(t, "openssl", "genrsa", "-traditional"))}
			r.helm("install", []string{"testdata/bitnami-layout", "--set", "jwt=true"})
			// The job turns on authentication in real etcd, as Bitnami's first start does.
			chart := takeover("auth.existingSecret="+rootSecret, "auth.token.type=jwt")
			_, err = r.runHooks(render(t, chart), "post-install")
			must(t, err)
			r.writer = r.startWriter()
			r.ids = r.writer.check("the start of etcd")
			for _, p := range r.pods {
				for _, name := range []string{"member_id", "new_member_envs", "member_removal.log"} {
					path := r.claim("data-"+p.name) + "/data/" + name
					write(t, path, []byte("left by a script\n"))
					must(t, os.Chown(path, 1001, 1001))
				}
			}
			etcd, err := r.writer.connect(r.pods[0], "", "")
			must(t, err)
			defer etcd.Close()
			login, err := etcd.Authenticate(t.Context(), "root", rootPassword)
			must(t, err)
			r.helm("upgrade", chart)
			run(t, packaged+"/etcdctl", "--endpoints", r.pods[0].address+":2379", "--auth-jwt-token", login.Token, "get", "a")
			r.check("the takeover", -1)
			r.requireAuthentication()
			r.loseVolume(0)
		})
	}
}

// TestRestore follows docs/tasks/recovery.md, with a copy of the snapshot on each volume.
func TestRestore(t *testing.T) {
	t.Parallel()
	r := install(t, rand.Perm(3), quick...)
	directory := t.TempDir()
	// Only the writes before the snapshot must survive.
	r.writer.mu.Lock()
	saved := maps.Clone(r.writer.acknowledged)
	r.writer.mu.Unlock()
	r.writer.checkKeys(r.pods[0], "the first start") // A snapshot has only what its member has applied.
	run(t, packaged+"/etcdctl", "--endpoints", r.pods[0].address+":2379", "snapshot", "save", directory+"/backup.db")
	for ordinal := range r.pods {
		r.deletePod(ordinal, syscall.SIGTERM)
	}
	for ordinal := range 3 {
		run(t, "install", "-m", "0644", directory+"/backup.db", r.claim("data-"+r.podName(ordinal)))
	}
	r.writer.mu.Lock()
	r.writer.acknowledged = saved
	r.writer.mu.Unlock()
	r.values = append(r.values, "restore.id=monday")
	r.helm("upgrade", ours(append(r.values, "restore.from=/data/backup.db")...))
	r.ids = r.writer.check("a restore")
	r.helm("upgrade", ours(r.values...))
	r.check("clearing restore.from", -1)
	_, err := os.Stat(r.claim("data-"+r.podName(0)) + "/data/member/snap/db")
	must(t, err)
	r.loseVolume(1)
}
