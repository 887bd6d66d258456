package monitoring

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// printed waits until the text output of a command contains part.
func (d *doctorCase) printed(part string, args ...string) (text string) {
	expect.Eventually(d.t, "the output has "+part, func() bool {
		out, _ := d.command(fixture.OwnTools(d.t).Ours, slices.Concat([]string{"ctl"}, d.flags, args)...).Output()
		text = string(out)
		return strings.Contains(text, part)
	})
	return text
}

// paste gives text to a shell that, like a terminal's, continues after any error.
func (d *doctorCase) paste(text string) {
	for line := range strings.Lines(strings.ReplaceAll(text, "&&\n", "&&")) {
		_ = d.command("bash", "-c", line).Run()
	}
}

// cures runs only the commands that doctor prints without --details, for at most three rounds, until it reports none of
// these kinds.
func (d *doctorCase) cures(kinds ...string) {
	d.t.Helper()
	incident := regexp.MustCompile(`(?m)^\S.* \[(` + strings.Join(kinds, "|") + `)\]\n(  .*\n)*`)
	commands, numbers := regexp.MustCompile(`(?m)^ +[^# ].*$`), regexp.MustCompile(`\d+`)
	text := d.printed("["+kinds[0]+"]", "doctor")
	for range 3 {
		paragraph := incident.FindString(text)
		verdict := text[strings.LastIndex(text, "\n\n"):]
		if shown := strings.ReplaceAll(paragraph+verdict, fixture.OwnTools(d.t).Ours, "quorate"); len(shown) > 1000 {
			d.t.Errorf("the incident takes %d characters:\n%s", len(shown), shown)
		}
		step := strings.Join(commands.FindAllString(paragraph, -1), "\n")
		if step == "" {
			d.t.Fatalf("doctor prints no command:\n%s", text)
		}
		d.follow(finding[string]{Remedy: []remedyStep[string]{{Commands: []string{step}}}})
		expect.Eventually(d.t, "the step has an effect", func() bool {
			text = d.printed("", "doctor")
			next := strings.Join(commands.FindAllString(incident.FindString(text), -1), "\n")
			return numbers.ReplaceAllString(next, "") != numbers.ReplaceAllString(step, "")
		})
		if !incident.MatchString(text) {
			return
		}
	}
	d.t.Fatalf("three rounds have not cured the incident:\n%s", text)
}

// files lists files of the directory in which the commands run.
func (d *doctorCase) files(pattern string) []string {
	return expect.ResultOf(filepath.Glob(filepath.Join(filepath.Dir(d.Members[0].Dir), pattern)))(d.t)
}

// doctorPasted pastes a remedy whose save fails, and then twice one whose save works.
func doctorPasted(d *doctorCase) {
	d.prepare(1, "--quota-backend-bytes=2000000")
	d.start()
	d.fill("/app/", 8, 2500)
	found := d.finds("no-space", "--physical")
	save := found.Remedy[slices.IndexFunc(found.Remedy, mentions("Save the data"))]
	text := d.printed("--physical", "doctor", "--details") + strings.Join(save.Commands, "\n")
	d.paste(strings.ReplaceAll(text, "saved-", "missing/saved-"))
	expect.Succeeds(d.t)(d.Client().Get(d.t.Context(), "/other/key", clientv3.WithRev(2)))
	d.follow(found)
	d.follow(found)
	if saved := d.files("saved-*"); len(saved) != 2 {
		d.t.Errorf("two pastes have saved %v", saved)
	}
}

// doctorNextStart takes each file away from a running member.
func doctorNextStart(d *doctorCase) {
	s := d.prepareTLS(1)
	s.Write("own-ca.pem", s.Root.Pem)
	m := d.Members[0]
	m.Flags = append(m.Flags, "--trusted-ca-file="+s.Path("own-ca.pem"), "--auth-token=jwt,sign-method=ES256,priv-key="+s.Path("peer-key.pem"))
	d.start()
	log := expect.ResultOf(filepath.Glob(m.Dir + "/member/wal/*.wal"))(d.t)[0]
	files := []string{s.Path("own-ca.pem"), s.Path("peer-key.pem"), m.Dir + "/member/snap/db", log}
	for i, file := range files {
		d.must(os.Rename(file, fmt.Sprint(m.Dir, ".", i)))
	}
	d.follow(d.allFind("next-start", "CA does not load", "token key", "database file", "write-ahead log", "snapshot save"))
	for i, file := range files {
		d.must(os.Rename(fmt.Sprint(m.Dir, ".", i), file))
	}
	// The member does not write to a copy at the same path.
	snap := m.Dir + "/member/snap"
	d.must(os.Rename(snap, m.Dir+".snap"))
	d.must(os.CopyFS(snap, os.DirFS(m.Dir+".snap")))
	d.finds("next-start", "moved or replaced")
	d.must(os.RemoveAll(snap))
	d.must(os.Rename(m.Dir+".snap", snap))
}

// doctorTunnel reaches a member whose advertised URL leads to another server with the same IDs.
func doctorTunnel(d *doctorCase) {
	d.prepare(2)
	file := snapshotOf(d.t, "a")
	for _, m := range d.Members {
		d.quorate("utl", "snapshot", "restore", file, "--data-dir", m.Dir)
		m.Flags = append(m.Flags, "--advertise-client-urls="+d.Members[1].ClientURL(), "--initial-advertise-peer-urls=http://localhost:2380")
		harness.MustStart(d.t, m)
	}
	own, closed := d.flags[0], fixture.LocalAddress(harness.FreePort())
	d.flags[0] += "," + closed
	d.finds("unlisted-endpoint", closed)
	d.flags[0] = own
}

// doctorDroppedConnections has a listener with a full queue at a peer URL, so the kernel ignores new connections.
func doctorDroppedConnections(d *doctorCase) {
	d.prepare(3)
	m := d.start()
	d.restart(m, "--listen-peer-urls="+fixture.LocalURL("http", harness.FreePort()))
	listener := expect.ResultOf(net.Listen("tcp", strings.TrimPrefix(m.PeerURL(), "http://")))(d.t)
	defer listener.Close()
	raw := expect.ResultOf(listener.(*net.TCPListener).SyscallConn())(d.t)
	d.must(raw.Control(func(fd uintptr) { d.must(syscall.Listen(int(fd), 0)) }))
	d.reports("peer-connection", "cannot connect to m3")
	listener.Close()
	d.restart(m, "--listen-peer-urls="+m.PeerURL())
}
