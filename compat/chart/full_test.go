//go:build chart && full

package chart

import (
	"fmt"
	"math/rand"
	"os"
	"slices"
	"syscall"
	"testing"

	"quorate/compat/harness"
)

func TestEveryStartOrder(t *testing.T) {
	t.Parallel()
	for _, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		t.Run(fmt.Sprint(order), func(t *testing.T) { install(t, order) })
	}
}

func TestScalingFromAndToOneMember(t *testing.T) {
	t.Parallel()
	r := install(t, []int{0})
	r.scale(3)
	r.scale(1)
	r.killAll()
}

func TestOtherSettings(t *testing.T) {
	t.Parallel()
	for name, values := range map[string][]string{
		"no client certificates": slices.Concat(secure, []string{"tls.client.requireCertificate=false"}),
		"self-signed peers":      slices.Concat(secure, []string{"tls.peer.selfSigned=true", "tls.peer.protectedOtherwise=true"}),
		"password without TLS":   passwordOnly,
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
			chart := takeover(append(passwordOnly, "auth.token.type=jwt")...)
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
