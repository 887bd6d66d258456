package monitoring

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// A finding has commands of type C: whole lines from ctl, and their parts from a console.
type finding[C any] struct {
	Kind, Severity, Summary string
	Evidence                []string
	Remedy                  []remedyStep[C]
}

type remedyStep[C any] struct {
	Text     string
	Commands []C
}

// mentions selects the steps with these words.
func mentions(words string) func(remedyStep[string]) bool {
	return func(step remedyStep[string]) bool { return strings.Contains(step.Text, words) }
}

type commandParts struct{ Arguments, Endpoint, Timeout string }

// doctorReport is the JSON output of `ctl doctor` or `ctl cluster status`, with the exit code.
type doctorReport struct {
	OK, Complete bool
	Checks       []struct{ Name, Result, Reason string }
	Records      []struct{ Silence string }
	// Findings has those about the present. The advice about recent trouble is moved to recent.
	Findings, recent []finding[string]
	Unchecked        []string
	code             int
}

// hasPassed reports whether the check with this name was made, and found nothing.
func (r doctorReport) hasPassed(name string) bool {
	return slices.ContainsFunc(r.Checks, func(c struct{ Name, Result, Reason string }) bool { return c.Name == name && c.Result == "passed" })
}

// A doctorCase is a cluster of one product, and the way in which a user reaches its first member.
type doctorCase struct {
	*harness.Cluster
	t          *testing.T
	kind       harness.Kind
	flags, env []string
	// pasted has the commands that any case has run.
	pasted *sync.Map
}

// prepare creates the members. They do not sync, so that other tests cannot make their disks slow.
func (d *doctorCase) prepare(size int, flags ...string) {
	flags = append([]string{"--unsafe-no-fsync", "--strict-reconfig-check=false", "--election-timeout=2000", "--bcrypt-cost=4"}, flags...)
	if d.kind == harness.Ours {
		flags = append(flags, "--enable-console", "--auto-disarm-nospace=false")
	}
	d.Cluster = harness.NewCluster(d.t, false, slices.Repeat([]harness.Kind{d.kind}, size), slices.Clip(flags)...)
	for _, m := range d.Members {
		m.Env = []string{"ETCD_VERIFY="}
	}
	d.flags = []string{"--endpoints=" + d.Members[0].ClientURL()}
}

// start starts the members, of which the first leads, and returns the last.
func (d *doctorCase) start() *harness.Member {
	d.Start(d.Members...)
	d.MoveLeader(d.Members[0])
	return d.Members[len(d.Members)-1]
}

func (d *doctorCase) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *doctorCase) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(d.t.Context(), program, args...)
	cmd.Env, cmd.Stderr, cmd.Dir = append(harness.CleanEnv(), d.env...), d.t.Output(), filepath.Dir(d.Members[0].Dir)
	return cmd
}

// quorate runs a command that must succeed.
func (d *doctorCase) quorate(args ...string) {
	d.t.Helper()
	d.must(d.command(fixture.OwnTools(d.t).Ours, args...).Run())
}

func (d *doctorCase) report(args ...string) (report doctorReport) {
	d.t.Helper()
	cmd := d.command(fixture.OwnTools(d.t).Ours, slices.Concat([]string{"ctl", "-w=json"}, d.flags, args)...)
	out, _ := cmd.Output()
	report.code = cmd.ProcessState.ExitCode()
	d.t.Logf("%s exits with %d: %s", args, report.code, out)
	if args[0] != "doctor" && report.code == 2 {
		return report
	}
	d.must(json.Unmarshal(out, &report))
	needsAction := len(report.Findings) > 0 && report.Findings[0].Severity != "advice"
	if args[0] == "doctor" && (report.OK != (report.code == 0) || report.code != 2 && needsAction == report.OK) {
		d.t.Fatal("the exit code contradicts the findings")
	}
	report.Findings = slices.DeleteFunc(report.Findings, func(f finding[string]) bool {
		isRecent := strings.HasPrefix(f.Kind, "recent-") && f.Severity == "advice"
		if isRecent {
			report.recent = append(report.recent, f)
		}
		return isRecent
	})
	for _, check := range report.Checks {
		if check.Result == "not-checked" && (check.Reason == "" || report.Complete) {
			d.t.Fatalf("the report hides that %s was not checked", check.Name)
		}
	}
	return report
}

// finds waits until doctor's first finding has this kind, and contains all parts.
func (d *doctorCase) finds(kind string, parts ...string) (first finding[string]) {
	d.t.Helper()
	expect.Eventually(d.t, fmt.Sprint("the first finding is ", kind, parts), func() bool {
		first = append(d.report("doctor").Findings, finding[string]{})[0]
		return first.Kind == kind && expect.ContainsAll(fmt.Sprint(first), parts)
	})
	if len(first.Evidence) == 0 || len(first.Remedy) == 0 {
		d.t.Fatal("the finding lacks evidence or a remedy")
	}
	return first
}

// allFind is like finds. It also requires the same finding and remedy from `cluster status` and from both consoles.
func (d *doctorCase) allFind(kind string, parts ...string) finding[string] {
	d.t.Helper()
	want := d.finds(kind, parts...)
	expect.Eventually(d.t, "cluster status agrees", func() bool {
		all := d.report("cluster", "status").Findings
		return len(all) > 0 && all[0].Kind == kind && fmt.Sprint(all[0].Remedy) == fmt.Sprint(want.Remedy)
	})
	consoles := []*webConsole{localConsole(d.t, d.flags...)}
	if first := d.Members[0]; first.Kind == harness.Ours && first.Root == "" {
		consoles = append(consoles, memberConsole(d.t, first.ClientURL(), nil))
	}
	polls := time.Tick(time.Second)
	expect.Eventually(d.t, "the consoles agree", func() bool {
		consoles = slices.DeleteFunc(consoles, func(c *webConsole) bool {
			var overview struct {
				Diagnosis struct{ Findings []finding[commandParts] }
			}
			d.must(json.Unmarshal([]byte(c.post("quorate/v1/overview", "{}").body), &overview))
			all := overview.Diagnosis.Findings
			d.t.Log(c.base, all)
			return len(all) > 0 && isSameFinding(all[0], want, d.kind == harness.Ours)
		})
		if len(consoles) > 0 {
			<-polls
		}
		return len(consoles) == 0
	})
	return want
}

func isSameFinding(shown finding[commandParts], printed finding[string], isFromMember bool) bool {
	isSame := shown.Kind == printed.Kind && len(shown.Remedy) == len(printed.Remedy)
	for i, step := range shown.Remedy {
		text := printed.Remedy[i].Text
		// A Quorate member asks on the peer port, so its advice is about that port.
		if isFromMember {
			text = strings.Replace(text, "--listen-client-urls", "--listen-peer-urls", 1)
		}
		isSame = isSame && step.Text == text &&
			slices.EqualFunc(step.Commands, unchain(printed.Remedy[i].Commands), func(parts commandParts, line string) bool {
				return strings.HasSuffix(line, " "+parts.Arguments) && expect.ContainsAll(line, []string{parts.Endpoint, parts.Timeout})
			})
	}
	return isSame
}

func unchain(chains []string) (commands []string) {
	for _, chain := range chains {
		commands = append(commands, strings.Split(chain, " && ")...)
	}
	return commands
}

// follow pastes all commands of a finding into a shell, and returns their output.
func (d *doctorCase) follow(f finding[string], env ...string) string {
	d.t.Helper()
	var lines []string
	for _, step := range f.Remedy {
		lines = append(lines, step.Commands...)
	}
	cmd := d.command("bash", "-exc", strings.Join(lines, " &&\n"))
	cmd.Env = append(cmd.Env, env...)
	out, err := cmd.Output()
	if err != nil || len(lines) == 0 {
		d.t.Fatalf("the commands %q failed: %v\n%s", lines, err, out)
	}
	for _, line := range lines {
		d.pasted.Store(line, true)
	}
	return string(out)
}

// replace follows a finding that replaces a member, and starts that member with the printed settings.
func (d *doctorCase) replace(f finding[string], m *harness.Member) {
	d.t.Helper()
	m.Initial = regexp.MustCompile(`ETCD_INITIAL_CLUSTER="(.*)"`).FindStringSubmatch(d.follow(f))[1]
	m.Kill()
	m.Dir, m.Existing = m.Dir+".new", true
	d.Start(m)
}

// awaitHealth waits until there is no finding but the advice on the number of voters, and on flags that a test
// has given to one member.
func (d *doctorCase) awaitHealth() {
	d.t.Helper()
	haveOtherFlags := func(m *harness.Member) bool { return !slices.Equal(m.Flags, d.Members[0].Flags) }
	flagsDiffer := slices.ContainsFunc(d.Members, haveOtherFlags)
	expect.Eventually(d.t, "doctor finds nothing", func() bool {
		report := d.report("doctor")
		isUnexpected := func(f finding[string]) bool { return f.Kind != "voters" && !(f.Kind == "settings" && flagsDiffer) }
		return report.OK && !slices.ContainsFunc(report.Findings, isUnexpected)
	})
}
