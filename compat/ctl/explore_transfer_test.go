package ctl

import (
	"fmt"
	"io"
	"maps"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

// valuesBelow returns the values with a prefix, by the rest of their keys.
func valuesBelow(t *testing.T, client *clientv3.Client, prefix string) map[string]string {
	values := map[string]string{}
	for _, row := range allRows(t, client, prefix) {
		values[string(row.Key[len(prefix):])] = string(row.Value)
	}
	return values
}

// follow starts a command, and returns its stdin and a function that reads its output so far.
func (e explorer) follow(cmd *exec.Cmd) (io.Writer, func() string) {
	output := orPanic(os.Create(filepath.Join(e.t.TempDir(), "output")))
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = e.Dir, harness.CleanEnv(), output, output
	input := orPanic(cmd.StdinPipe())
	if err := cmd.Start(); err != nil {
		e.t.Fatal(err)
	}
	e.t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait(); output.Close() })
	return input, func() string { return string(orPanic(os.ReadFile(output.Name()))) }
}

// TestExploreExportAndImport exports a prefix and imports it under others, into a cluster with small limits.
func TestExploreExportAndImport(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, ctx, e, words := m.Client(), t.Context(), newExplorer(t, m.Endpoint()), strings.Fields
		random := rand.New(rand.NewSource(harness.Seed(t)))
		for i := range 30 {
			putAll(t, client, fmt.Sprint("/a/", i, oddText(random, 4)), oddText(random, 20))
		}
		large := strings.Repeat("\xfe", 150_000)
		for _, pair := range [][2]string{{"/a/", ""}, {"/a/x", "1"}, {"/a/y", large}, {"/a/z", large}, {"/a0", "outside"}} {
			putAll(t, client, pair[0], pair[1])
		}
		want := valuesBelow(t, client, "/a/")
		orPanic(client.Put(ctx, "/a/leased", "l", clientv3.WithLease(orPanic(client.Grant(ctx, 600)).ID)))

		e.expect(1, words("export /nothing/ a.jsonl"), "Nothing was exported")
		e.expect(0, words("export /a/ a.jsonl"), "Exported 35 keys", "with a lease")
		path := filepath.Join(e.Dir, "a.jsonl")
		if files, info := orPanic(os.ReadDir(e.Dir)), orPanic(os.Stat(path)); len(files) != 1 || info.Mode() != 0o600 {
			t.Errorf("the export leaves %v, with mode %v", files, info.Mode())
		}
		content := string(orPanic(os.ReadFile(path)))
		save := func(name, text string) {
			if err := os.WriteFile(filepath.Join(e.Dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		save("cut", content[:strings.LastIndex(content, `{"keys"`)])
		save("windows", "\ufeff"+strings.ReplaceAll(content, "\n", "\r\n"))

		e.expect(3, words("import cut --prefix /b/ --yes"), "without its trailer")
		e.expect(0, words("import a.jsonl --prefix /b/ --dry-run"), "create /b/x\n", "34 to create", "skip /b/leased")
		e.expect(2, words("import a.jsonl --prefix /b/"), "pass --yes")
		if written := valuesBelow(t, client, "/b/"); len(written) > 0 {
			t.Errorf("%d keys were written without consent", len(written))
		}
		e.expect(0, words("import windows --prefix /b/ --yes"), "Made 34 of 34 changes.")
		if !maps.Equal(valuesBelow(t, client, "/b/"), want) {
			t.Error("the imported keys differ from the exported ones")
		}
		e.expect(0, words("import a.jsonl --prefix /b/ --yes"), "34 equal", "nothing to change")

		// A key that is written while the question is open keeps that value, and the others are imported.
		putAll(t, client, "/b/x", "before", "/b/y", "before", "/b/extra", "stays")
		line := "'" + strings.Join(e.Tool, "' '") + "' import a.jsonl --prefix /b/ --without-leases"
		cmd := exec.Command("script", "-qec", line, "/dev/null")
		input, printed := e.follow(cmd)
		expect.Eventually(t, "import asks", func() bool { return strings.Contains(printed(), "Type yes") })
		putAll(t, client, "/b/x", "meanwhile")
		orPanic(io.WriteString(input, "yes\n"))
		if cmd.Wait() == nil || !strings.Contains(printed(), "skip /b/x: it changed after the preview") {
			t.Errorf("the conflict is not reported:\n%s", printed())
		}
		want["x"], want["extra"], want["leased"] = "meanwhile", "stays", "l"
		if !maps.Equal(valuesBelow(t, client, "/b/"), want) {
			t.Errorf("wrong keys after a conflict:\n%s", printed())
		}
	}, "--max-txn-ops=8", "--max-request-bytes=200000")
}
