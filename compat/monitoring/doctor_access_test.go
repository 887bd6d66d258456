package monitoring

import (
	"fmt"
	"path/filepath"
	"strings"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// doctorCommonName uses the files of `quorate cert` with authentication on. The tools work with a common name, and the
// JSON API and the gRPC proxy without one.
func doctorCommonName(d *doctorCase) {
	dir, url := d.t.TempDir(), fixture.LocalURL("https", harness.FreePort())
	d.prepare(1, "--quota-backend-bytes=2000000", "--client-cert-auth", "--trusted-ca-file="+dir+"/ca.crt",
		"--cert-file="+dir+"/members/m1/member.crt", "--key-file="+dir+"/members/m1/member.key")
	for _, line := range []string{"init m1=127.0.0.1", "add-user proxy --no-common-name", "renew"} {
		d.quorate(append([]string{"cert", "--dir=" + dir}, strings.Fields(line)...)...)
	}
	files := func(user string) []string {
		stem := filepath.Join(dir, "users", user, "user")
		return []string{"--cacert", dir + "/ca.crt", "--cert", stem + ".crt", "--key", stem + ".key"}
	}
	m := d.Members[0]
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+url, "--advertise-client-urls="+url)
	d.start()
	fixture.EnableRoot(d.t, d.Cluster, "pw")
	d.fill("/app/", 8, 2500)
	d.flags = append(files("root"), "--endpoints="+url)
	d.follow(d.allFind("no-space", `"/app/"`, "never been compacted"))
	localConsole(d.t, d.flags...).post("v3/kv/put", `{"key":"YQ=="}`).expect(d.t, 200)

	for user, isServed := range map[string]bool{"proxy": true, "root": d.kind == harness.Ours} {
		login := append(files(user), "-sS", "--noproxy", "*", url+"/v3/auth/authenticate", "-d", `{"name":"root","password":"pw"}`)
		if out := expect.ResultOf(d.command("curl", login...).Output())(d.t); strings.Contains(string(out), `"token"`) != isServed {
			d.t.Errorf("a JSON login with the certificate of %s: %s", user, out)
		}
	}
	proxy := fixture.StartProxy(d.t, fixture.BinaryOf(d.t, d.kind), []string{url}, files("proxy")...)
	d.quorate("ctl", "--endpoints="+proxy.Address, "--user=root:pw", "--dial-timeout=1m", "--command-timeout=1m", "put", "k", "v")
}

// doctorStatusCodes checks the exit codes of `cluster status` where it cannot test the quorum. etcd 3.5 lists its members
// without a login, and then refuses the test.
func doctorStatusCodes(d *doctorCase) {
	d.prepare(1)
	m := d.start()
	expectCode := func(want int, part, endpoint string, flags ...string) {
		cmd := d.command(fixture.OwnTools(d.t).Ours, append([]string{"ctl", "cluster", "status", "--endpoints=" + endpoint,
			"--dial-timeout=1m", "--command-timeout=1m"}, flags...)...)
		cmd.Stderr = nil
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want || !strings.Contains(string(out), part) {
			d.t.Errorf("expected the exit code %d and %q, got %s:\n%s", want, part, cmd.ProcessState, out)
		}
	}
	expectCode(1, "gRPC proxy", fixture.StartProxy(d.t, fixture.OwnTools(d.t).Ours, []string{m.Endpoint()}).Address)
	fixture.EnableRoot(d.t, d.Cluster, "pw")
	expectCode(1, "unconfirmed", m.Endpoint())
	expectCode(2, "authentication failed", m.Endpoint(), "--user=root:wrong")
	expectCode(0, "has a quorum", m.Endpoint(), "--user=root:pw")
	d.flags = append(d.flags, "--user=root:pw")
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
