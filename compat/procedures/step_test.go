package procedures

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// allMachines names the machines. A set of machines is a string of such digits.
const allMachines = "12345"

// A step is one action of the operator, on each of its machines in turn.
type step struct{ verb, machines, argument string }

// A procedure is a list of steps. Its text has one step on each line.
type procedure []step

const (
	oneMachine   = `[` + allMachines + `]`
	someMachines = oneMachine + `+`
	anEnd        = `(?:none|` + someMachines + `(?:\|` + someMachines + `)*(?: without keys)?)`
	aSubject     = `(?:etcd|quorate|auto-join)`
)

// grammar has the pattern of each verb's machines and of its argument.
var grammar = map[string][2]string{
	// These edit a machine's settings, which take effect at its next start.
	"program":   {someMachines, `etcd|tested`}, // "tested" is etcd in the run on etcd, and otherwise Quorate
	"list":      {someMachines, someMachines},  // --initial-cluster
	"token":     {someMachines, `\w+`},         // --initial-cluster-token
	"state":     {someMachines, `new|existing`},
	"force":     {someMachines, `on|off`}, // --force-new-cluster
	"supervise": {someMachines},           // the member is started again whenever it exits

	"start": {someMachines}, // does nothing if the member runs
	"stop":  {someMachines},
	"kill":  {someMachines},
	"stall": {oneMachine, oneMachine}, // pauses for a second when the second machine has created its log

	// These need a stopped member, except for "save".
	"wipe":    {someMachines},
	"copy":    {someMachines, `all|without-tmp`},             // replaces the directory by a copy
	"backup":  {someMachines},                                // keeps a copy of the directory
	"revert":  {someMachines},                                // goes back to that copy
	"clone":   {someMachines, oneMachine},                    // takes the backup of another machine
	"save":    {oneMachine},                                  // saves a snapshot
	"restore": {someMachines, `etcdutl|etcdctl-3\.4|tested`}, // replaces the directory, using the machine's settings

	"add":    {someMachines, oneMachine}, // `member add`, sent to the second machine
	"invite": {someMachines, oneMachine}, // the same, unless the new member has --auto-join, with which it adds itself
	"remove": {someMachines, oneMachine},
	"write":  {oneMachine},        // puts a new key, which the cluster owes from then on if it was acknowledged
	"forget": {"", `all|unsaved`}, // gives up all keys, or those since the last snapshot or backup
	"choose": {oneMachine},        // names the survivor, and gives up the keys written since it last served

	"wait":  {someMachines}, // until they serve or have exited, or the operator's patience ends
	"pause": {"", `\d+s`},
	// Stored procedures only: the runs that this concerns, and the ends that they may have reached here.
	"expect": {"", aSubject + `(?:,` + aSubject + `)* ` + anEnd + `(?: or ` + anEnd + `)*`},
}

// parse reads the text of a procedure. Empty lines and lines that begin with # are ignored.
func parse(text string) (p procedure, err error) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		verb, rest, _ := strings.Cut(line, " ")
		parts, isKnown := grammar[verb]
		separator := " "
		if parts[0] == "" || parts[1] == "" {
			separator = ""
		}
		match := regexp.MustCompile(`^(` + parts[0] + `)` + separator + `(` + parts[1] + `)$`).FindStringSubmatch(rest)
		if !isKnown || match == nil {
			return nil, fmt.Errorf("%q is no step", line)
		}
		p = append(p, step{verb, match[1], match[2]})
	}
	return p, nil
}

func (s step) String() string {
	return strings.Join(strings.Fields(s.verb+" "+s.machines+" "+s.argument), " ")
}

func (p procedure) String() string {
	var text strings.Builder
	for _, s := range p {
		fmt.Fprintln(&text, s)
	}
	return text.String()
}

// without returns the machines that are not among the others.
func without(machines, others string) string {
	return strings.Map(func(m rune) rune {
		if strings.ContainsRune(others, m) {
			return -1
		}
		return m
	}, machines)
}

// union returns the machines of both sets, in order.
func union(some, others string) string {
	return without(allMachines, without(allMachines, some+others))
}

// steps parses steps that are separated by semicolons.
func steps(t *testing.T, text string) procedure {
	t.Helper()
	p, err := parse(strings.ReplaceAll(text, ";", "\n"))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestWrongStepsAreRejected(t *testing.T) {
	for _, line := range []string{"jump", "jump 1", "start", "start 6", "start 1 now", "list 12", "pause 1", "expect etcd"} {
		if _, err := parse(line); err == nil {
			t.Errorf("%q was accepted", line)
		}
	}
}
