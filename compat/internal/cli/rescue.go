package cli

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"quorate/compat/harness"
)

// Rescued is the output of `utl rescue -w json`.
type Rescued struct {
	Directories []struct {
		Path      string
		Member    string
		Databases []struct{ Path string }
		Damage    []string
	}
	Chosen struct {
		Database, Log             string
		Entry, Term               uint64
		Revision, CertainRevision int64
		Voters, WholeVoters       int
		MayLackAcknowledged       bool
		LostEntries               []uint64
	}
	Made *struct {
		Member, Cluster, Name string
		Revision              int64
	}
}

// Traces maps each path below dirs to its modification time, mode and content hash.
func Traces(t *testing.T, dirs []string) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := entry.Info()
			if err != nil {
				return err
			}
			text := fmt.Sprint(info.ModTime().UnixNano(), info.Mode())
			if info.Mode().IsRegular() {
				content, err := os.ReadFile(path)
				if err != nil {
					return err
				}
				text += fmt.Sprintf(" %d %x", len(content), sha256.Sum256(content))
			}
			all[path] = text
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return all
}

// RunRescue runs `utl rescue`, checks that dirs are unchanged, and returns the report.
func RunRescue(t *testing.T, dirs []string, args ...string) Rescued {
	t.Helper()
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	u := Utl{Tool: []string{tools.Ours, "utl"}, Dir: t.TempDir()}
	before := Traces(t, dirs)
	stdout, stderr, code := u.Run(slices.Concat([]string{"rescue", "-w", "json"}, args, dirs)...)
	if after := Traces(t, dirs); fmt.Sprint(after) != fmt.Sprint(before) {
		t.Error("the rescue modified its input directories")
	}
	if code != 0 {
		t.Fatalf("rescue %v: exit %d\n%s%s", dirs, code, stdout, stderr)
	}
	var report Rescued
	if err := json.Unmarshal([]byte(stdout), &report); err != nil {
		t.Fatalf("%v\n%s", err, stdout)
	}
	return report
}
