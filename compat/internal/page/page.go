// Package page reads the code blocks of the manual, so that tests can run them.
package page

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// A Block is a fenced code block, with the last heading before it.
type Block struct{ Heading, Language, Text string }

// Blocks returns the blocks of a page below docs/. Free ports replace those of the manual's three local members.
func Blocks(t *testing.T, name string) (blocks []Block) {
	ports := map[string]string{}
	text := regexp.MustCompile(`\b[123]23(79|80)\b`).ReplaceAllStringFunc(read(t, name), func(port string) string {
		if ports[port] == "" {
			ports[port] = strconv.Itoa(harness.FreePort())
		}
		return ports[port]
	})
	heading := ""
	for _, match := range regexp.MustCompile("(?ms)^#+ ([^\n]+)|```(\\w+)\n(.*?)```").FindAllStringSubmatch(text, -1) {
		if match[1] != "" {
			heading = match[1]
		} else {
			blocks = append(blocks, Block{heading, match[2], match[3]})
		}
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no code blocks", name)
	}
	return blocks
}

// Environment returns variables with which a shell finds the binary under test as `quorate`.
func Environment(t *testing.T) []string {
	programs := t.TempDir()
	if err := os.Symlink(fixture.OwnTools(t).Ours, filepath.Join(programs, "quorate")); err != nil {
		t.Fatal(err)
	}
	return append(harness.CleanEnv(), "PATH="+programs+":"+os.Getenv("PATH"))
}

// Code returns the first block of a page that contains marker, or else the first such code in backquotes. Each pair
// of further arguments is a placeholder, which must occur in that code, and its value.
func Code(t *testing.T, name, marker string, placeholders ...string) string {
	t.Helper()
	var candidates []string
	for _, block := range Blocks(t, name) {
		candidates = append(candidates, block.Text)
	}
	for _, match := range regexp.MustCompile("`([^`\n]+)`").FindAllStringSubmatch(read(t, name), -1) {
		candidates = append(candidates, match[1])
	}
	at := slices.IndexFunc(candidates, func(code string) bool { return strings.Contains(code, marker) })
	if at < 0 {
		t.Fatalf("%s has no code with %q", name, marker)
	}
	for pair := range slices.Chunk(placeholders, 2) {
		if !strings.Contains(candidates[at], pair[0]) {
			t.Fatalf("%q is missing from this code of %s:\n%s", pair[0], name, candidates[at])
		}
	}
	return strings.NewReplacer(placeholders...).Replace(candidates[at])
}

func read(t *testing.T, name string) string {
	t.Helper()
	return string(expect.ResultOf(os.ReadFile(filepath.Join(harness.Root(), "../docs", name)))(t))
}
