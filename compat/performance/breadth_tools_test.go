//go:build soak

package performance

import (
	"encoding/base64"
	"fmt"
	"os"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

func ctlSteps(r *trial) {
	r.start(false)
	r.fill(r.size, 0)
	for _, form := range []string{"-w simple", "-w json", "-w fields", "-w protobuf", "--hex"} {
		r.tools("ctl get --prefix /app/ " + form)
	}
	watch := func(form, lastKey string) {
		r.step("ctl watch -w "+form, func() { r.toolUntil("ctl watch --prefix /app/ --rev=1 -w "+form, lastKey) })
	}
	watch("simple", appLastKey)
	watch("json", base64.StdEncoding.EncodeToString([]byte(appLastKey)))
	if r.server.kind == harness.Real {
		return
	}
	r.tools("ctl ls /app/dir-00/", "ctl du /app/", "ctl find --values 00000000", "ctl export /app/ all.jsonl",
		"ctl import all.jsonl --prefix=/copy/ --dry-run", "ctl snapshot save --prefix=/app/ app.db")
	if r.offers("ctl import", "--prune") {
		r.must(os.Mkdir(r.dir+"/config", 0o700))
		for i := range r.size / 10 {
			fixture.WriteFile(r.t, fmt.Sprintf("%s/config/%d", r.dir, i), "a line\n")
		}
		r.tools("ctl export /app/ some.jsonl --match=0$", "ctl import config --prefix=/app/ --prune --dry-run --diff")
	}
}

// scriptSteps starts a tool for each request, as a script does.
func scriptSteps(r *trial) {
	r.start(false)
	repeat := func(name string, run func(key string)) {
		r.step(name, func() {
			for i := range r.size {
				run(string(appKey(i)))
			}
		})
	}
	repeat("ctl put", func(key string) { r.tool("ctl put " + key + " value") })
	repeat("ctl lock", func(key string) { r.tool("ctl lock " + key + " true") })
	if r.offers("ctl", "register") {
		repeat("ctl put --if-absent", func(key string) { r.tool("ctl put --if-absent /new" + key + " value") })
		repeat("ctl register", func(key string) { r.toolUntil("ctl register /services"+key+" address", "registered") })
	}
}

func fileSteps(r *trial) {
	r.start(false)
	r.fill(r.size, 0)
	r.tools("ctl snapshot save saved.db", "ctl defrag")
	stop := func() {
		harness.MustStop(r.t, r.member)
		r.pids = nil
	}
	stop()
	r.step("start", func() {
		harness.MustStart(r.t, r.member)
		r.pids = []int{r.member.Pid()}
	})
	stop()
	r.must(os.Rename(r.member.Dir, r.dir+"/data"))
	r.tools("utl snapshot status saved.db", "utl snapshot restore saved.db --data-dir=restored",
		"utl hashkv data/member/snap/db", "utl defrag --data-dir=data")
	if r.server.kind == harness.Ours {
		r.tools("utl inspect data")
	}
}

func backupSteps(r *trial) {
	if r.server.kind == harness.Real {
		return
	}
	location := "file://" + r.dir + "/backup"
	r.start(false, "--backup-to="+location, "--backup-interval=100ms")
	upload := func(revision int64) int64 {
		expect.Eventually(r.t, "the backup is current", func() bool {
			return observe.Scrape(r.member)["quorate_backup_restorable_revision"] >= float64(revision)
		})
		return revision
	}
	// The base precedes the keys, so that every command replays the same log.
	upload(r.fill(0, 0))
	first := upload(r.fill(r.size/2, 0))
	upload(r.fill(r.size, 0))
	command := func(name, arguments string) {
		r.step(name, func() { r.tool(fmt.Sprintf("backup %s %s --backup-from=%s", name, arguments, location)) })
	}
	command("restore", "--data-dir=restored")
	command("verify", "")
	command("get", fmt.Sprint("--prefix /app/ --revision=", first))
	command("diff", fmt.Sprint("--prefix=/app/ --from-revision=", first))
	if r.offers("backup verify", "--compare-cluster") {
		command("verify --compare-cluster", "")
	}
}
