package harness

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"sync"
)

// rustPanic matches Quorate's log line for a contained panic, the line for a panic that exits, and
// the output of Rust's default hook. It does not match etcd's panics, which some tests provoke.
var rustPanic = regexp.MustCompile(
	`panic while serving a request|("level":"panic"|\tpanic\t).*"thread":|panicked at`)

// panics has the panics in the logs of exited processes, and the logs of those that still run.
var panics = struct {
	sync.Mutex
	found []string
	open  map[*os.File]bool
}{open: map[*os.File]bool{}}

// watchForPanics notes where a log ends before a process starts to write to it. Call the returned
// function when the process has exited.
func watchForPanics(path string) (func(), error) {
	// The open file stays readable after the test has removed its directory.
	log, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if _, err := log.Seek(0, io.SeekEnd); err != nil {
		log.Close()
		return nil, err
	}
	panics.Lock()
	defer panics.Unlock()
	panics.open[log] = true
	return func() {
		found := readPanics(log)
		panics.Lock()
		defer panics.Unlock()
		panics.found = append(panics.found, found...)
		delete(panics.open, log)
		log.Close()
	}, nil
}

func readPanics(log *os.File) (found []string) {
	text, err := io.ReadAll(log)
	if err != nil {
		return []string{err.Error()}
	}
	for line := range strings.Lines(string(text)) {
		if strings.Contains(line, "panic") && rustPanic.MatchString(line) {
			found = append(found, fmt.Sprintf("%s: %s", log.Name(), strings.TrimSpace(line)))
		}
	}
	return found
}

// Panics lists the panics in the logs of all Quorate members that were started. Each begins with the
// path of the log, which contains the name of the test.
func Panics() []string {
	panics.Lock()
	defer panics.Unlock()
	for log := range panics.open {
		panics.found = append(panics.found, readPanics(log)...)
	}
	return panics.found
}
