//go:build kubelet

package kubelet

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"quorate/compat/internal/checker"
	"quorate/compat/internal/expect"
)

// A client controls a running cmd/checker.
type client struct {
	shell shell
	// get is the command that requests the path that is appended to it.
	get string
}

func (c client) report() (report checker.Report, err error) {
	text, err := c.shell.try("%s/check", c.get)
	if err == nil {
		err = json.Unmarshal([]byte(text), &report)
	}
	return report, err
}

// check waits until the cluster has this many members, and has verified each of them. Only an incomplete check is
// repeated: a violation fails the test at once.
func (c client) check(after string, voters, learners int) (report checker.Report) {
	t := c.shell.t
	t.Helper()
	expect.Retry(t, patience, pollInterval, "all members are checked after "+after, func() (err error) {
		t.Helper()
		switch report, err = c.report(); {
		case len(report.Violations) > 0:
			t.Fatalf("after %s (longest pause %s):\n%s", after, report.LongestPause, strings.Join(report.Violations, "\n"))
		case report.Obstacle != "":
			err = errors.New(report.Obstacle)
		case err == nil && (len(report.Voters) != voters || len(report.Learners) != learners):
			err = fmt.Errorf("the voters are %v, and the learners %v", report.Voters, report.Learners)
		}
		return err
	})
	t.Logf("after %s: %d writes, %d events, %d renewals of %d leases, none lost on %d members; longest pause %s", after,
		report.Writes, report.Events, report.Renewals, report.Leases, voters+learners, report.LongestPause)
	return report
}

// expectRestore permits the loss of the writes after a revision, and requires that the watch notices the restore.
func (c client) expectRestore(revision int64) { c.shell.run("%s/restore/%d", c.get, revision) }
