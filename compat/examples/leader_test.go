package examples

import (
	"fmt"
	"strings"
)

type leaderJob struct {
	*stage
	contenders, work   string
	candidate, usurper *program
}

func newLeaderJob(s *stage) job {
	return &leaderJob{stage: s, contenders: "/examples/leader/" + s.language.name + "/", work: "/examples/work/" + s.language.name}
}

func (j *leaderJob) start() error {
	j.candidate = daemon(j.subject(j.language.name, "subject"))
	return nil
}

// writes waits for two more writes of a candidate.
func (j *leaderJob) writes(id string) error {
	j.sync()
	version := j.history.get(j.work).GetVersion()
	return j.until("the "+id+" leads and writes", func() bool {
		kv := j.history.get(j.work)
		return kv.GetVersion() >= version+2 && strings.HasPrefix(string(kv.Value), id+" ") && j.hasCandidate(id)
	})
}

func (j *leaderJob) hasCandidate(id string) bool {
	for _, kv := range j.history.live(j.contenders) {
		if string(kv.Value) == id {
			return true
		}
	}
	return false
}

func (j *leaderJob) progress() error { return j.writes("subject") }

func (j *leaderJob) isolate(revoke bool) error {
	if err := j.progress(); err != nil {
		return err
	}
	j.door.hold()
	if revoke {
		j.revokeUnder(j.contenders)
	}
	j.usurper = daemon(j.rival(j.language.name, "rival"))
	if err := j.writes("rival"); err != nil {
		return err
	}
	return j.until("the subject stops at its own deadline", func() bool {
		return revoke || j.candidate.stdout.last() == "stopped"
	})
}

func (j *leaderJob) rejoin() error {
	j.door.open()
	if err := j.until("the subject campaigns again", func() bool {
		// The shell's candidate gets its value only when it leads.
		return j.hasCandidate("subject") || j.hasCandidate("")
	}); err != nil {
		return err
	}
	// A subject that does not wait for its turn writes meanwhile.
	version := j.history.get(j.work).GetVersion()
	if err := j.until("a leader writes", func() bool { return j.history.get(j.work).GetVersion() >= version+2 }); err != nil {
		return err
	}
	return j.terminate(j.usurper)
}

func (j *leaderJob) check() error {
	j.sync()
	if _, err := checkHolders(j.history, j.contenders, j.work); err != nil {
		return err
	}
	lines := j.candidate.stdout.all()
	for i, line := range lines {
		if word, _, _ := strings.Cut(line, " "); word != []string{"leading", "stopped"}[i%2] {
			return fmt.Errorf(`"leading" and "stopped" do not alternate: %q`, lines[:i+1])
		}
	}
	return nil
}
