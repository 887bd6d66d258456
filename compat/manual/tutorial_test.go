package manual

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/page"
)

// Like a reader, the test waits for the output that the page shows before it types the next commands.
func TestTutorialPrintsWhatItShows(t *testing.T) {
	harness.Need(t, "jq")
	harness.Parallel(t)
	shell := openTerminal(t)
	var typed string
	for _, block := range page.Blocks(t, "getting-started/tutorial.md") {
		if block.Language == "sh" {
			typed = block.Text
			fmt.Fprint(shell.input, typed)
		} else if strings.HasSuffix(typed, "cluster status\n") {
			shell.run("true")
			shell.printsExactly("quorate ctl cluster status", block.Text)
			// The same cluster serves as the example of another page.
			shell.printsExactly("quorate ctl doctor", page.Code(t, "tasks/troubleshooting.md", "[unreachable]"))
		} else {
			shell.await(block.Text)
		}
	}
	// A variable that is left behind would conflict with the flags on the next page.
	fmt.Fprintln(shell.input, `if env | grep -E "^ETCD(_|CTL_ENDPOINTS)" >&2; then exit 1; fi`)
	shell.close()
}

// accidents replaces what differs between two runs: findings about a busy machine, IDs, times, the backup's progress,
// which member has which role, the release, and the widths of the table's columns.
var accidents = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`(?m)^.* \[(recent-.*|disk-slow|leader-changes)\]\n(  .*\n)*\n|^~ marks .*\n`), ""},
	{regexp.MustCompile(`\b[0-9a-f]{12,}\b|timeline \S+`), "ID"},
	{regexp.MustCompile(`~?[0-9.]+ (ms|s|minutes)\b( ago)?|\bnow\b`), "TIME"},
	{regexp.MustCompile(`\(revision \d+\)\. (Verified TIME, up to revision \d+|Never verified)`), "PROGRESS"},
	{regexp.MustCompile(`(│ +|: )[abc] `), "${1}NAME "},
	{regexp.MustCompile(`127\.0\.0\.1:\d+`), "ADDRESS"},
	{regexp.MustCompile(`Quorate \S+ │`), "Quorate │"},
	{regexp.MustCompile(`─+`), "─"},
	{regexp.MustCompile(` +`), " "},
}

// essence returns the lines of a report without its accidents. The table's rows are sorted.
func essence(text string) []string {
	for _, a := range accidents {
		text = a.pattern.ReplaceAllString(text, a.with)
	}
	lines := strings.Split(strings.TrimSpace(text), "\n")
	if end := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "└") }); end > 0 {
		slices.Sort(lines[:end])
	}
	return lines
}

// printsExactly repeats a command until the cluster has settled in the state that a page shows.
func (s *terminal) printsExactly(command, shown string) {
	s.t.Helper()
	expect.Eventually(s.t, command+" prints\n"+shown, func() bool {
		printed := strings.TrimSuffix(s.run(command+" || true"), "@done\n")
		s.t.Log("\n" + printed)
		return slices.Equal(essence(printed), essence(shown))
	})
}
