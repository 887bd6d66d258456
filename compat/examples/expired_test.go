package examples

import "fmt"

// idleStages has a stage whose lease is too long to be renewed during the test. It is for Java, which needs a new client
// to log in again, and must create it while the JVM shuts down.
func idleStages(w *world, languages []language) (all stages) {
	for _, l := range languages {
		if l.name == "java" {
			s := newStage(w, l, "discovery")
			s.settings = []string{"LEASE_TTL=3600"}
			all = append(all, s)
		}
	}
	return all
}

// terminateWithExpiredToken requires that SIGTERM revokes the lease of a program whose token has expired.
func (s *stage) terminateWithExpiredToken() error {
	p := daemon(s.subject("register", "idle", subjectAddress))
	if err := s.until("the subject registers", func() bool { return len(p.stdout.after("registered")) > 0 }); err != nil {
		return err
	}
	s.outlastToken()
	if err := s.terminate(p); err != nil {
		return err
	}
	s.sync()
	if left := s.history.live("/examples/services/idle/"); len(left) > 0 {
		return fmt.Errorf("the lease of %s was not revoked", left[0].Key)
	}
	return nil
}
