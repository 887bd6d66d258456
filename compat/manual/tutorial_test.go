package manual

import (
	"fmt"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/page"
)

// Like a reader, the test waits for the output that the page shows before it types the next commands.
func TestTutorialPrintsWhatItShows(t *testing.T) {
	harness.Parallel(t)
	shell := openTerminal(t)
	for _, block := range page.Blocks(t, "getting-started/tutorial.md") {
		if block.Language == "sh" {
			fmt.Fprint(shell.input, block.Text)
		} else {
			shell.await(block.Text)
		}
	}
	// A variable that is left behind would conflict with the flags on the next page.
	fmt.Fprintln(shell.input, `if env | grep -E "^ETCD(_|CTL_ENDPOINTS)" >&2; then exit 1; fi`)
	shell.close()
}
