package harness

import (
	"fmt"
	"os"
	"testing"
)

// timingMark starts the line that xtask/src/ci/comparison.rs looks for. The test's name follows.
const timingMark = "timing failure in "

// Timing returns t for an expectation that correct servers can miss on a busy machine, such as an
// answer within a second or a leader that stays. Never use it for a safety check, or for the long
// bound that detects a hang.
//
// Normally a missed expectation fails the test like any other. With COMPAT_DEFER_TIMING set it is
// only logged, and CI then runs the test alone without that variable. So every failure that Go
// reports to CI is final.
func Timing(t testing.TB) testing.TB {
	if os.Getenv("COMPAT_DEFER_TIMING") == "" {
		return t
	}
	return deferredTiming{t}
}

// TimingIf returns Timing(t) if the test has measured a delay that explains a missed expectation. Otherwise it returns
// t, so that the failure is final.
func TimingIf(t testing.TB, wasDelayed bool) testing.TB {
	if wasDelayed {
		return Timing(t)
	}
	return t
}

type deferredTiming struct{ testing.TB }

func (t deferredTiming) Errorf(format string, args ...any) {
	t.TB.Helper()
	t.Logf("%s%s: %s", timingMark, t.Name(), fmt.Sprintf(format, args...))
}

// Fatalf ends the test. An earlier failure, or one in a cleanup function, still fails it.
func (t deferredTiming) Fatalf(format string, args ...any) {
	t.TB.Helper()
	t.Errorf(format, args...)
	t.SkipNow()
}
