package monitoring

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// cert runs `quorate cert` in the cluster's directory.
func (d *doctorCase) cert(line string) { d.quorate(strings.Fields("cert " + line)...) }

func (d *doctorCase) certPath(name string) string {
	return filepath.Join(filepath.Dir(d.Members[0].Dir), "certs", name)
}

// certFlags returns the TLS flags of a user, for ctl, curl or a proxy.
func (d *doctorCase) certFlags(user string) []string {
	dir := d.certPath("users/" + user)
	return []string{"--cacert", dir + "/ca.crt", "--cert", dir + "/user.crt", "--key", dir + "/user.key"}
}

// startWithCert starts the only member with the files of `quorate cert`, and returns its TLS URL.
func (d *doctorCase) startWithCert() string {
	m, dir, url := d.Members[0], d.certPath("members/m1"), fixture.LocalURL("https", harness.FreePort())
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+url, "--advertise-client-urls="+url, "--client-cert-auth",
		"--trusted-ca-file="+dir+"/ca.crt", "--cert-file="+dir+"/member.crt", "--key-file="+dir+"/member.key")
	d.flags = append(d.certFlags("root"), "--endpoints="+url)
	d.start()
	return url
}

// backdateCA moves the start of the CA's validity far back, so that it does not count as short-lived.
func (d *doctorCase) backdateCA() {
	pair := expect.ResultOf(tls.LoadX509KeyPair(d.certPath("ca.crt"), d.certPath("ca.key")))(d.t)
	ca := pair.Leaf
	ca.NotBefore = time.Unix(1e9, 0)
	der := expect.ResultOf(x509.CreateCertificate(rand.Reader, ca, ca, ca.PublicKey, pair.PrivateKey))(d.t)
	for _, name := range []string{"ca.crt", "members/m1/ca.crt", "users/root/ca.crt"} {
		fixture.WriteFile(d.t, d.certPath(name), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	}
}

func doctorExpiringCA(d *doctorCase) {
	d.prepare(1)
	d.cert("init m1=127.0.0.1 --ca-days 5")
	d.backdateCA()
	d.startWithCert()
	d.finds("certificate-expiry", "critical", "4 days", "--cacert", "cert add-ca")
	for _, step := range []string{"add-ca", "renew", "remove-old-ca"} {
		d.cert(step)
		if d.kind == harness.Real {
			harness.MustStop(d.t, d.Members[0])
			d.start()
		} else if step == "renew" {
			d.allFind("old-ca", "warning", "remove-old-ca")
		}
	}
}

// doctorReplacedCA stops between the steps that replace a CA.
func doctorReplacedCA(d *doctorCase) {
	d.prepare(1)
	d.cert("init m1=127.0.0.1")
	d.startWithCert()
	d.awaitHealth()
	d.cert("add-ca")
	d.finds("old-ca", "warning", "still in use on m1")
	d.cert("renew")
}

// doctorCommonName uses the files of `quorate cert` with authentication on. The tools work with a common name, and the
// JSON API and the gRPC proxy without one.
func doctorCommonName(d *doctorCase) {
	d.prepare(1, "--quota-backend-bytes=2000000")
	d.cert("init m1=127.0.0.1")
	d.cert("add-user proxy --no-common-name")
	d.cert("renew")
	url := d.startWithCert()
	fixture.EnableRoot(d.t, d.Cluster, "pw")
	d.fill("/app/", 8, 2500)
	d.follow(d.allFind("no-space", `"/app/"`, "never been compacted"))
	localConsole(d.t, d.flags...).post("v3/kv/put", `{"key":"YQ=="}`).expect(d.t, 200)

	harness.Need(d.t, "curl")
	for user, isServed := range map[string]bool{"proxy": true, "root": d.kind == harness.Ours} {
		login := append(d.certFlags(user), "-sS", "--noproxy", "*", url+"/v3/auth/authenticate", "-d", `{"name":"root","password":"pw"}`)
		if out := expect.ResultOf(d.command("curl", login...).Output())(d.t); strings.Contains(string(out), `"token"`) != isServed {
			d.t.Errorf("a JSON login with the certificate of %s: %s", user, out)
		}
	}
	proxy := fixture.StartProxy(d.t, fixture.BinaryOf(d.t, d.kind), []string{url}, d.certFlags("proxy")...)
	d.quorate("ctl", "--endpoints="+proxy.Address, "--user=root:pw", "--dial-timeout=1m", "--command-timeout=1m", "put", "k", "v")
}

// doctorHTTPPort has members whose client ports serve only gRPC.
func doctorHTTPPort(d *doctorCase) {
	d.prepare(2)
	var urls []string
	for i, m := range d.Members {
		urls = append(urls, fixture.LocalURL("http", harness.FreePort()))
		m.Flags = append(m.Flags, "--listen-client-http-urls="+urls[i])
	}
	last := d.start()
	expect.Eventually(d.t, "doctor asks for the HTTP ports, which Quorate needs only for the clocks", func() bool {
		unchecked := fmt.Sprint(d.report("doctor").Unchecked)
		return strings.Contains(unchecked, "--metrics-endpoints") && strings.Contains(unchecked, "watchers") == (d.kind == harness.Real)
	})
	d.flags = append(d.flags, "--metrics-endpoints="+urls[1]+","+urls[0])
	expect.Eventually(d.t, "doctor reads all metrics", func() bool {
		file := filepath.Join(d.t.TempDir(), "bundle.tar.gz")
		unchecked := fmt.Sprint(d.report("doctor", "--bundle="+file).Unchecked)
		bundle := string(expect.ResultOf(d.command("tar", "-xzOf", file).Output())(d.t))
		return !strings.Contains(unchecked, "--metrics-endpoints") && strings.Count(bundle, "\netcd_mvcc_put_total ") == 2
	})
	// Without a quorum the login fails, so the metrics are the only source.
	fixture.EnableRoot(d.t, d.Cluster, "pw")
	d.flags = append(d.flags, "--user=root:pw")
	harness.MustStop(d.t, last)
	d.finds("no-quorum")
	d.Start(last)
}
