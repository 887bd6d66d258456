package ctl

import (
	"context"
	"crypto/x509"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// TestCtlAuthWhy runs `auth why`, which etcdctl does not have, against both servers.
func TestCtlAuthWhy(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m, _ := guarded(t, kind, "role grant r r a b", "role add s", "role grant s rw b", "user grant ann s")
		ctl := cli.Utl{Tool: []string{tools.Ours, "ctl", "--endpoints=" + m.Endpoint(), "--user=root:root!"}}
		for _, one := range []struct {
			words, want string
			code        int
		}{
			{"why ann a", `ann may READ "a": role r has READ of ["a", "b")`, 0},
			{"why ann a put", `ann may not WRITE "a": no role of ann has WRITE of it; role r has READ of it`, 1},
			{"why ann b DEL", `ann may WRITE "b": role s has READWRITE of "b"`, 0},
			{"why ann a watch --prefix", `ann may READ ["a", "b"): role r has READ of ["a", "b")`, 0},
			{"why root zz del", "root may do everything: it has role root", 0},
			{"why nobody a", "Error: etcdserver: user name not found", 1},
			{"why ann a look", `Error: unknown operation "look"; expected get, put, del or watch`, 128},
		} {
			stdout, stderr, code := ctl.Run(append([]string{"auth"}, strings.Fields(one.words)...)...)
			if strings.TrimSpace(stdout+stderr) != one.want || code != one.code {
				t.Errorf("%s, %s: %s%s exit %d", kind, one.words, stdout, stderr, code)
			}
		}
		_, stderr, code := ctl.Run("user", "add", "new:Password1")
		if code != 0 || !strings.HasPrefix(stderr, "Warning: the password of new is a common password") {
			t.Errorf("%s: user add prints %q, exit %d", kind, stderr, code)
		}
	}
}

// TestCtlByCertificate writes as a certificate's user while roles are being added. The server rejects a request if the
// auth revision changes meanwhile, and ctl must retry that request as etcdctl does.
func TestCtlByCertificate(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	s := testcert.NewDir(t)
	s.Issue("cn-ann", nil, func(c *x509.Certificate) { c.Subject.CommonName = "ann" })
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		secure := harness.FreePort()
		m := harness.Prepare(t, kind, append(fixture.CheapBcrypt, "--cert-file="+s.Path("good.pem"), "--key-file="+s.Path("good-key.pem"),
			"--trusted-ca-file="+s.Path("ca.pem"), "--client-cert-auth")...)
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+fixture.LocalURL("https", secure))
		harness.MustStart(t, m)
		c := apicase.NewCaller(t, m)
		c.Guarded("role grant r rw a")
		c.As("root", func() {
			ctx, stop := context.WithCancel(c.Ctx)
			var changes sync.WaitGroup
			changes.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					_, _ = c.Auth().RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: fmt.Sprint("r", i)})
					time.Sleep(2 * time.Millisecond)
				}
			})
			ctl := cli.Utl{Tool: []string{tools.Ours, "ctl", "--endpoints=" + fixture.LocalURL("https", secure),
				"--cacert=" + s.Path("ca.pem"), "--cert=" + s.Path("cn-ann.pem"), "--key=" + s.Path("cn-ann-key.pem")}}
			for range harness.Size(10, 30) {
				if stdout, stderr, code := ctl.Run("put", "a", "b"); code != 0 {
					t.Errorf("%s: exit %d %s%s", kind, code, stdout, stderr)
				}
			}
			stop()
			changes.Wait()
		})
	}
}

// guarded starts a member with authentication enabled and the users of [C.Guarded].
func guarded(t *testing.T, kind harness.Kind, lines ...string) (*harness.Member, *apicase.C) {
	t.Helper()
	m := harness.Launch(t, kind, fixture.CheapBcrypt...)
	c := apicase.NewCaller(t, m)
	c.Guarded(lines...)
	return m, c
}
