package ctl

import (
	"fmt"
	"io"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// A stored is the state of a key. The zero value is an absent key.
type stored struct {
	value    string
	lease    clientv3.LeaseID
	revision int64
}

// A planRound draws one source, one state of the cluster, one selection and the writers, below its own prefix.
type planRound struct {
	explorer
	*rand.Rand
	client *clientv3.Client
	prefix string
	keys   []string
	leases [2]clientv3.LeaseID
}

// TestPlanLeavesEachKeyAsWantedOrReported checks every source against a model, with writers before and during the changes.
func TestPlanLeavesEachKeyAsWantedOrReported(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			sources, flags, backup := []string{"export", "directory", "history"}, []string{}, "file://"+t.TempDir()
			if kind == harness.Ours {
				sources, flags = append(sources, "backup"), []string{"--backup-to=" + backup, "--backup-interval=100ms"}
			}
			m := harness.Launch(t, kind, flags...)
			r := planRound{Rand: rand.New(rand.NewSource(harness.Seed(t))), client: fixture.Client(t, m)}
			for i := range r.leases {
				r.leases[i] = orPanic(r.client.Grant(t.Context(), 3600)).ID
			}
			for round := range harness.Scaled(t, "rounds", 24, 400) {
				r.explorer, r.prefix = newExplorer(t, m.Endpoint()), fmt.Sprint("/p", round, "/")
				r.keys = []string{r.prefix[:len(r.prefix)-1] + "0"}
				for _, name := range strings.Fields("x/a x/ab x/b x/c xy/a xy/b y/a y/ab y/b z") {
					r.keys = append(r.keys, r.prefix+name)
				}
				if r.run(sources[round%len(sources)], backup); t.Failed() {
					return
				}
			}
		})
	}
}

// drawState gives most keys a new state, and returns all states and the revision.
func (r *planRound) drawState(hasLeases bool) (map[string]stored, int64) {
	var changes []clientv3.Op
	for _, key := range r.keys {
		value := strings.Repeat("v", 1+r.Intn(3))
		switch choice := r.Intn(8); {
		case choice < 2:
			changes = append(changes, clientv3.OpDelete(key))
		case choice == 2 && hasLeases:
			changes = append(changes, clientv3.OpPut(key, value, clientv3.WithLease(r.leases[r.Intn(2)])))
		case choice < 7:
			changes = append(changes, clientv3.OpPut(key, value))
		}
	}
	// This key keeps every source from being empty, and makes a revision.
	changes = append(changes, clientv3.OpPut(r.prefix+"fixed", "v"))
	revision := orPanic(r.client.Txn(r.t.Context()).Then(changes...).Commit()).Header.Revision
	return r.state(), revision
}

func (r *planRound) state() map[string]stored {
	all := map[string]stored{}
	for _, row := range allRows(r.t, r.client, strings.TrimSuffix(r.prefix, "/")) {
		all[string(row.Key)] = stored{string(row.Value), clientv3.LeaseID(row.Lease), row.ModRevision}
	}
	return all
}

// drawSelection returns the flags of a selection, and its model.
func (r *planRound) drawSelection() (flags []string, selected *regexp.Regexp) {
	var patterns []string
	for range r.Intn(3) {
		key := r.keys[1+r.Intn(len(r.keys)-1)]
		start, end := key[:len(r.prefix)+1], key[len(key)-1:]+"$"
		choices := [][2]string{{"--only-key=" + key, key + "$"}, {"--only-prefix=" + start, start}, {"--match=" + end, r.prefix + ".*" + end}}
		choice := choices[r.Intn(len(choices))]
		flags, patterns = append(flags, choice[0]), append(patterns, choice[1])
	}
	if flags == nil {
		patterns = []string{r.prefix}
	}
	return flags, regexp.MustCompile("^(" + strings.Join(patterns, "|") + ")")
}

// prepare makes a source of the current state. It returns the command, and the keys that the source knows about.
func (r *planRound) prepare(source, backup string, wanted map[string]stored, revision int64) ([]string, *regexp.Regexp) {
	all := regexp.MustCompile("")
	switch source {
	case "export":
		flags, known := r.drawSelection()
		if flags != nil {
			flags = append(flags, "--only-key="+r.prefix+"fixed")
		}
		r.expect(0, append([]string{"export", r.prefix, "source"}, flags...))
		return slices.Concat(r.Tool, []string{"import", "source"}), known
	case "directory":
		for key, state := range wanted {
			if name, isInside := strings.CutPrefix(key, r.prefix); isInside {
				saveFile(r.t, filepath.Join(r.Dir, "source", name), state.value)
			}
		}
		return slices.Concat(r.Tool, []string{"import", "source", "--prefix", r.prefix}), all
	case "history":
		return slices.Concat(r.Tool, []string{"undo", "--prefix", r.prefix, fmt.Sprint("--rev=", revision)}), all
	}
	moment := []string{"--backup-from=" + backup, fmt.Sprint("--revision=", revision)}
	expect.Eventually(r.t, "the backup has the revision", func() bool {
		return exec.Command(r.Tool[0], append([]string{"backup", "get", "k"}, moment...)...).Run() == nil
	})
	return slices.Concat([]string{r.Tool[0], "backup", "undo", "--prefix", r.prefix}, r.Tool[2:], moment), all
}

func saveFile(t *testing.T, path, text string) {
	expect.Succeeds(t)(nil, os.MkdirAll(filepath.Dir(path), 0o700))
	fixture.WriteFile(t, path, text)
}

// interfere changes up to two keys that no writer has changed yet, and records their new states.
func (r *planRound) interfere(before, written map[string]stored) (keys []string) {
	for range r.Intn(3) {
		key := r.keys[r.Intn(len(r.keys))]
		if _, isWritten := written[key]; isWritten {
			continue
		} else if before[key].revision != 0 && r.Intn(2) == 0 {
			orPanic(r.client.Delete(r.t.Context(), key))
			written[key] = stored{}
		} else {
			written[key] = stored{"theirs", 0, orPanic(r.client.Put(r.t.Context(), key, "theirs")).Header.Revision}
		}
		keys = append(keys, key)
	}
	return keys
}

func (r *planRound) run(source, backup string) {
	wanted, revision := r.drawState(source != "directory")
	command, known := r.prepare(source, backup, wanted, revision)
	before, _ := r.drawState(true)
	flags, selected := r.drawSelection()
	isImport := source == "export" || source == "directory"
	deletes, includesLeased, isAtomic := r.Intn(3) > 0, r.Intn(3) == 0, r.Intn(4) == 0
	for flag, isSet := range map[string]bool{"--prune": isImport && deletes, "--keep-new": !isImport && !deletes,
		"--include-leased": includesLeased, "--atomic": isAtomic, "--max-txn-ops=3": !isAtomic && r.Intn(2) == 0} {
		if isSet {
			flags = append(flags, flag)
		}
	}
	line := "'" + strings.Join(append(command, flags...), "' '") + "'"
	cmd := exec.Command("script", "-qec", line, "/dev/null")
	input, printed := r.follow(cmd)
	expect.Eventually(r.t, "the preview ends", func() bool { return regexp.MustCompile("Type yes|nothing to change|Error").MatchString(printed()) })
	written := map[string]stored{}
	early := r.interfere(before, written)
	_, _ = io.WriteString(input, "yes\n")
	if !isAtomic {
		r.interfere(before, written)
	}
	_ = cmd.Wait()
	out, after := printed(), r.state()

	// planned has the new state of each key that must change.
	planned, skipped := map[string]stored{}, []string{}
	for _, key := range r.keys {
		want, had := wanted[key], before[key]
		isLeased := !includesLeased && (want.lease != 0 || had.lease != 0) || isImport && want.lease != 0
		if isImport && want.revision != 0 {
			want.lease = had.lease
		}
		switch {
		case !selected.MatchString(key) || !known.MatchString(key) || want.revision == 0 && !deletes:
		case want.value == had.value && want.lease == had.lease:
		case isLeased:
			skipped = append(skipped, key)
		default:
			planned[key] = want
		}
	}
	conflicts := slices.DeleteFunc(early, func(key string) bool { _, isPlanned := planned[key]; return !isPlanned })
	for _, key := range slices.Concat(skipped, conflicts) {
		if !strings.Contains(out, "skip "+key+": ") {
			r.t.Errorf("%s is not reported", key)
		}
	}
	for _, key := range r.keys {
		want, isWritten := written[key]
		if change, isPlanned := planned[key]; !isWritten && isPlanned && (!isAtomic || len(conflicts) == 0) {
			want = stored{change.value, change.lease, after[key].revision}
		} else if !isWritten {
			want = before[key]
		}
		if after[key] != want {
			r.t.Errorf("%s is %v, want %v", key, after[key], want)
		}
	}
	if code := cmd.ProcessState.ExitCode(); code > 1 || (code == 1) != strings.Contains(out, "changed after the preview") {
		r.t.Errorf("the exit code is %d", code)
	}
	if r.t.Failed() {
		r.t.Logf("%s\n%s\nsource %v\nbefore %v\nwriters %v", line, out, wanted, before, written)
	}
}
