//go:build emulated

package cluster

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
)

// emulated returns a script that runs the binary in QUORATE_ARM64_BIN under QEMU.
func emulated(t *testing.T) string {
	t.Helper()
	if runtime.GOARCH != "amd64" || os.Getenv("QUORATE_ARM64_BIN") == "" {
		t.Fatal("this test needs an amd64 machine and QUORATE_ARM64_BIN; see docs/internals/releasing.md")
	}
	binary, err := filepath.Abs(os.Getenv("QUORATE_ARM64_BIN"))
	if err != nil {
		t.Fatal(err)
	}
	script := filepath.Join(t.TempDir(), "quorate-arm64")
	text := fmt.Sprintf("#!/bin/sh\nexec qemu-aarch64-static -L /usr/aarch64-linux-gnu '%s' \"$@\"\n", binary)
	if err := harness.WriteScript(script, text); err != nil {
		t.Fatal(err)
	}
	version, err := exec.Command(script, "--version").CombinedOutput()
	if err != nil || !strings.Contains(string(version), "Go OS/Arch: linux/arm64\n") {
		t.Fatalf("%s does not run as an arm64 binary: %v\n%s", binary, err, version)
	}
	return script
}

// TestArm64Cluster runs Quorate for arm64 in one cluster with Quorate and etcd for amd64.
func TestArm64Cluster(t *testing.T) {
	script := emulated(t)
	// An emulated member is slow, and must not lose its leadership because of that.
	flags := append([]string{"--heartbeat-interval=300", "--election-timeout=3000"}, clusters.LagFlags...)
	c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Ours, harness.Real}, flags...)
	arm, amd, etcd := c.Members[0], c.Members[1], c.Members[2]
	names := map[*harness.Member]string{arm: "Quorate on arm64", amd: "Quorate on amd64", etcd: "etcd on amd64"}
	arm.Bin = script
	c.Start(c.Members...)
	load := startLoad(t, c, 3, harness.Seed(t))
	for _, m := range c.Members {
		c.MoveLeader(m)
		clusters.Progress(t, load, 50)
	}
	clusters.Finish(t, c, load, 50)

	for _, pair := range [][2]*harness.Member{{arm, amd}, {amd, arm}, {arm, etcd}, {etcd, arm}} {
		leader, lagging := pair[0], pair[1]
		restartAsLeader(t, c, leader)
		before := clusters.SnapshotsInstalled(t, lagging)
		lagging.Kill()
		clusters.FillLog(t, c, leader, clusters.LagEntries)
		c.Start(lagging)
		revision := c.Agree(30)
		if clusters.SnapshotsInstalled(t, lagging) == before {
			t.Fatalf("%s needed no snapshot from %s\n%s", names[lagging], names[leader], lagging.LogTail(20))
		}
		t.Logf("evidence: %s sent a snapshot to %s, and HashKV was equal on all members at revision %d.",
			names[leader], names[lagging], revision)
	}

	// Each architecture replays the log and opens the database that the other one left in a crash.
	clusters.FillLog(t, c, arm, 50)
	before := c.Agree(30)
	arm.Kill()
	amd.Kill()
	arm.Bin, amd.Bin = "", script
	c.Start(arm, amd)
	clusters.FillLog(t, c, amd, 50)
	after := c.Agree(50)
	if after <= before {
		t.Fatalf("the revision went from %d to %d", before, after)
	}
	c.SameHistory(after)
	t.Logf("evidence: After a kill, each architecture started on the data directory of the other. "+
		"HashKV and history were equal on all members at revision %d.", after)
}

// TestArm64TLS exercises the cryptography library, which has separate assembly code for each architecture.
func TestArm64TLS(t *testing.T) {
	m := harness.NewMember(harness.Ours, t.TempDir())
	url := "https://" + m.Endpoint()
	m.Bin, m.Bare = emulated(t), true
	m.Flags = []string{
		"--data-dir=" + m.Dir, "--auto-tls", "--listen-client-urls=" + url, "--advertise-client-urls=" + url,
		"--listen-peer-urls=" + m.PeerURL(),
	}
	if err := m.Spawn(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Kill)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		deadline := time.Now().Add(harness.StartTimeout)
		for err := healthOverTLS(url, version); err != nil; err = healthOverTLS(url, version) {
			if !m.Running() || time.Now().After(deadline) {
				t.Fatalf("%s: %v\n%s", tls.VersionName(version), err, m.LogTail(20))
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
	t.Log("evidence: Quorate on arm64 made a certificate, and served Go's client over TLS 1.2 and TLS 1.3.")
}

func healthOverTLS(url string, version uint16) error {
	// The certificate is self-signed. The client still verifies the signature of the handshake.
	config := &tls.Config{InsecureSkipVerify: true, MinVersion: version, MaxVersion: version}
	transport := &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport, Timeout: harness.StartTimeout}).Get(url + "/health")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && !strings.Contains(string(body), `"health":"true"`) {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return err
}
