package monitoring

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestRehearsal makes a mistake that would show only at a later start, expects doctor to name it, corrects it, and
// expects no finding.
func TestRehearsal(t *testing.T) {
	harness.Parallel(t)
	for name, run := range map[string]func(*doctorCase){
		"list": rehearseList, "password": rehearsePassword, "certificate": rehearseCertificate,
		"names": rehearseNames, "backup": rehearseBackup, "files": rehearseFiles,
	} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			d := &doctorCase{t: t, kind: harness.Ours, pasted: new(sync.Map)}
			run(d)
			expect.Eventually(t, "doctor needs no action", func() bool { return d.report("doctor").OK })
		})
	}
}

// lacks fails if doctor has a finding of this kind now.
func (d *doctorCase) lacks(kind string) {
	d.t.Helper()
	if slices.ContainsFunc(d.report("doctor").Findings, func(f finding[string]) bool { return f.Kind == kind }) {
		d.t.Fatalf("doctor finds %s", kind)
	}
}

func rehearseList(d *doctorCase) {
	d.prepare(3, "--auto-join", "--election-timeout=1000")
	m := d.start()
	first, second := "m1="+d.Members[0].PeerURL(), "m2="+d.Members[1].PeerURL()
	own := "m3=" + m.PeerURL()
	d.restart(m, "--initial-cluster="+first+","+second)
	d.finds("rejoin", "m3", "couldn't find local name", first+","+second+","+own)
	d.restart(m, "--initial-cluster=gone="+fixture.LocalURL("http", harness.FreePort())+","+own)
	d.finds("rejoin", "lists no other member")
	fixture.WaitLogged(d.t, m, "auto-join could not rejoin")

	// One other member is enough, also while it is down.
	harness.MustStop(d.t, d.Members[1])
	d.restart(m, "--initial-cluster="+second+","+own)
	d.finds("unreachable", "m2")
	d.lacks("rejoin")
	d.Start(d.Members[1])
}

func rehearsePassword(d *doctorCase) {
	file := filepath.Join(d.t.TempDir(), "password")
	d.must(os.WriteFile(file, []byte("outdated"), 0o600))
	d.prepare(3, "--auto-join", "--election-timeout=1000", "--auto-join-password-file="+file)
	m := d.start()
	// Release 1.1 made the byte order mark of a file a part of the password.
	const current = "\ufeffcurrent"
	fixture.EnableRoot(d.t, d.Cluster, current)
	// Nobody has asked the member yet.
	fixture.WaitLogged(d.t, m, "auto-join could not log in")
	d.flags = append(d.flags, "--user=root:"+current)
	d.finds("rejoin-login", "password of user root is wrong")
	d.must(os.Remove(file))
	if found := d.finds("rejoin-login", "cannot read"); strings.Contains(strings.Join(found.Evidence, ""), file) {
		d.t.Error("the report, which every user may read, has a path")
	}
	d.must(os.WriteFile(file, []byte(current), 0o600))
}

func rehearseCertificate(d *doctorCase) {
	s := d.prepareTLS(3, "--auto-join", "--election-timeout=1000")
	s.Issue("server", nil, func(c *x509.Certificate) {
		validFor(365)(c)
		c.Subject.CommonName = "member"
	})
	d.start()
	fixture.EnableRoot(d.t, d.Cluster, "secret")
	d.flags = append(d.flags, "--user=root:secret")
	d.finds("rejoin-login", "needs the role root")
	expect.Succeeds(d.t)(d.Client().UserAdd(d.t.Context(), "member", "unused"))
	expect.Succeeds(d.t)(d.Client().UserGrantRole(d.t.Context(), "member", "root"))
}

func rehearseNames(d *doctorCase) {
	d.prepare(3)
	lost := d.start()
	d.restart(d.Members[1], "--name=m1")
	d.allFind("equal-names", `the same name "m1"`)

	// A replacement joins all the same, with the list that `member add` prints.
	d.Remove(lost)
	lost.Kill()
	d.must(os.RemoveAll(lost.Dir))
	expect.Succeeds(d.t)(d.Client().MemberAdd(d.t.Context(), []string{lost.PeerURL()}))
	lost.Existing, lost.Initial = true, strings.Replace(lost.Initial, "m2=", "m1=", 1)
	d.Members = append(d.Members, lost)
	d.Start(lost)
	d.restart(d.Members[1], "--name=m2")
}

func rehearseBackup(d *doctorCase) {
	d.prepare(3)
	maker := d.Members[2]
	maker.Flags = append(maker.Flags, "--backup-to=file://"+d.t.TempDir())
	d.start()
	note := func(m *harness.Member) string { return filepath.Join(m.Dir, "member", "backup-seen") }
	expect.Eventually(d.t, "all members know of the backup", func() bool {
		d.report("doctor")
		return !slices.ContainsFunc(d.Members, func(m *harness.Member) bool { _, err := os.Stat(note(m)); return err != nil })
	})
	// A restart is no end.
	harness.MustStop(d.t, maker)
	d.restart(d.Members[0])
	d.lacks("backup-ended")
	maker.Flags = append(maker.Flags, "--backup-to=")
	d.Start(maker)
	d.restart(d.Members[0])
	d.finds("backup-ended", "m1", "--backup-to", "backup-seen")
	for _, m := range d.Members {
		d.must(os.Remove(note(m)))
	}
}

func rehearseFiles(d *doctorCase) {
	file := filepath.Join(d.t.TempDir(), "limits.yaml")
	d.must(os.WriteFile(file, []byte("users: []\n"), 0o600))
	d.prepare(1, "--limits="+file)
	d.start()
	d.must(os.Rename(file, file+".old"))
	d.finds("next-settings", "--limits")
	d.must(os.Rename(file+".old", file))
}
