package procedures

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"testing"
)

// A drawing is a procedure that is being drawn, with what its operator believes.
type drawing struct {
	*rand.Rand
	procedure
	members string
	token   string
}

// draw returns the procedure of a seed: a founding, and up to three tasks. Any change here renumbers the seeds.
func draw(seed int64) procedure {
	d := &drawing{Rand: rand.New(rand.NewSource(seed)), token: defaultSettings.token}
	d.found()
	for range pick(d, 1, 1, 1, 2, 2, 3) {
		d.do("wait", d.members)
		d.do("write", d.one(d.members))
		pick(d, tasks...)(d)
		if d.chance(15) {
			d.do("start", d.one(d.used())) // a machine returns
		}
	}
	return d.procedure
}

func pick[T any](d *drawing, choices ...T) T { return choices[d.Intn(len(choices))] }

func (d *drawing) chance(percent int) bool { return d.Intn(100) < percent }

func (d *drawing) one(machines string) string { return pick(d, strings.Split(machines, "")...) }

// some returns one of the machines, or at times two.
func (d *drawing) some(machines string) string {
	return union(d.one(machines), pick(d, "", "", d.one(machines)))
}

// used returns the machines that have been started so far.
func (d *drawing) used() (machines string) {
	for _, s := range d.procedure {
		if s.verb == "start" {
			machines = union(machines, s.machines)
		}
	}
	return machines
}

// do appends a step, unless it has no machines to act on, or would change nothing.
func (d *drawing) do(verb, machines string, argument ...string) {
	next := step{verb, machines, strings.Join(argument, "")}
	for _, h := range follow(d.procedure).hosts {
		if edited := h.settings; edited.edit(next) && edited == h.settings {
			next.machines = without(next.machines, h.id)
		}
	}
	isRepeated := len(d.procedure) > 0 && d.procedure[len(d.procedure)-1] == next && verb == "wait"
	if (next.machines != "" || grammar[verb][0] == "") && !isRepeated {
		d.procedure = append(d.procedure, next)
	}
}

func (d *drawing) pause() { d.do("pause", "", pick(d, "1s", "4s")) }

func (d *drawing) halt() string { return pick(d, "stop", "kill") }

// apply appends the same actions for all the machines. An action is the text of a step without its machines.
func (d *drawing) apply(machines string, actions ...string) {
	for _, action := range actions {
		verb, argument, _ := strings.Cut(action, " ")
		d.do(verb, machines, argument)
	}
}

// handle stops the machines, applies the actions, and starts the machines, in one of the orders in which operators and
// their tools do that, and at times with a slip.
func (d *drawing) handle(machines string, actions ...string) {
	halt, odd := d.halt(), d.one(machines)
	rest := without(machines, odd)
	skipped := -1 // the action that is not applied to the odd machine
	if len(actions) > 0 && d.chance(12) {
		skipped = d.Intn(len(actions))
	}
	cycle := func(machines string) {
		d.do(halt, machines)
		for at, action := range actions {
			if at == skipped {
				d.apply(without(machines, odd), action)
			} else {
				d.apply(machines, action)
			}
		}
		d.do("start", machines)
	}
	switch order := d.Intn(100); {
	case order < 35 || rest == "":
		cycle(machines)
	case order < 60: // one machine after the other
		for _, at := range d.Perm(len(machines)) {
			cycle(machines[at : at+1])
			d.pause()
		}
	case order < 70: // all are stopped, and one is far ahead
		d.do(halt, rest)
		cycle(odd)
		d.pause()
		cycle(rest)
	case order < 82: // one lingers, and is handled late
		cycle(rest)
		d.pause()
		cycle(odd)
	case order < 88: // one is forgotten
		cycle(rest)
	default: // one is down meanwhile, and returns as it was
		d.do(halt, odd)
		cycle(rest)
		d.pause()
		d.do("start", odd)
		if d.chance(50) {
			d.pause()
			cycle(odd)
		}
	}
}

// newToken returns the action that sets the token, which is a new one half of the time.
func (d *drawing) newToken() string {
	if d.chance(50) {
		d.token = fmt.Sprint("token", len(d.procedure))
	}
	return "token " + d.token
}

func TestDrawnProceduresAreRepeatableAndWellFormed(t *testing.T) {
	seen := map[string]bool{}
	for seed := range int64(500) {
		p := draw(seed)
		if again := draw(seed); !slices.Equal(p, again) || !slices.Equal(p, steps(t, p.String())) {
			t.Fatalf("seed %d is not repeated, or not read back:\n%s", seed, p)
		}
		running := ""
		for _, s := range p {
			seen[s.verb], seen[s.verb+" "+s.argument] = true, true
			switch s.verb {
			case "start":
				running = union(running, s.machines)
			case "stop", "kill":
				running = without(running, s.machines)
			case "wipe", "copy", "backup", "revert", "clone", "restore":
				if without(s.machines, running) != s.machines {
					t.Fatalf("seed %d: %s changes the directory of a running member:\n%s", seed, s, p)
				}
			}
		}
	}
	wanted := []string{"restore etcdutl", "restore etcdctl-3.4", "restore tested", "copy without-tmp", "program etcd"}
	for verb := range grammar {
		wanted = append(wanted, verb)
	}
	for _, action := range wanted {
		if !seen[action] && action != "expect" && action != "stall" {
			t.Errorf("%s is never drawn", action)
		}
	}
}
