package examples

import "fmt"

// offlineStages has a stage whose door stays shut. It is for the shell, where a running command delays a trap.
func offlineStages(w *world, languages []language) (all stages) {
	for _, l := range languages {
		if l.name == "shell" {
			all = append(all, newStage(w, l, "queue"))
		}
	}
	return all
}

// terminateOffline requires that SIGTERM ends a worker and a producer that reach no member. The producer has stored
// nothing, so it must fail.
func (s *stage) terminateOffline() error {
	for _, args := range [][]string{{"work", "offline"}, {"put", "offline", "element", "value"}} {
		s.door = newDoor(s.t, s.secure)
		s.door.sever()
		p := daemon(s.subject(args...))
		if err := s.until("the subject tries to connect", func() bool { return s.door.accepted.Load() > 0 }); err != nil {
			return err
		}
		if err := s.terminate(p); err != nil {
			return err
		}
		if args[0] == "put" && p.cmd.ProcessState.Success() {
			return fmt.Errorf("%w: %s succeeds without having stored it", errElementLost, p.title)
		}
	}
	return nil
}
