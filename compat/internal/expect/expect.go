// Package expect waits for conditions, fails a test on errors, and formats differences.
package expect

import (
	"strings"
	"testing"
	"time"
)

// Eventually polls until the condition is true, and fails the test after a minute.
func Eventually(t *testing.T, what string, is func() bool) {
	t.Helper()
	for until := time.Now().Add(time.Minute); time.Now().Before(until); time.Sleep(20 * time.Millisecond) {
		if is() {
			return
		}
	}
	t.Fatalf("timed out after a minute waiting until: %s", what)
}

// Retry calls attempt until it succeeds. It fails the test after the limit, or as soon as the test has failed elsewhere.
func Retry(t *testing.T, limit, interval time.Duration, what string, attempt func() error) {
	t.Helper()
	for deadline := time.Now().Add(limit); ; time.Sleep(interval) {
		err := attempt()
		if err == nil {
			return
		}
		if t.Failed() || time.Now().After(deadline) {
			t.Fatalf("waiting until %s: %v", what, err)
		}
	}
}

func ContainsAll(text string, parts []string) bool {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return false
		}
	}
	return true
}

// Succeeds returns a function that takes a call's results and fails the test if the call returned an error.
func Succeeds(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// ResultOf wraps the results of a call. The returned function yields the value, or ends the test with the error.
func ResultOf[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}
