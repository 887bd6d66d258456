// Package page reads the code blocks of the manual, so that tests can run them.
package page

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// A Block is a fenced code block, with the last heading before it.
type Block struct{ Heading, Language, Text string }

// Blocks returns the blocks of a page below docs/. Free ports replace those of the manual's three local members.
func Blocks(t *testing.T, name string) (blocks []Block) {
	source, err := os.ReadFile(filepath.Join(harness.Root(), "../docs", name))
	if err != nil {
		t.Fatal(err)
	}
	ports := map[string]string{}
	text := regexp.MustCompile(`\b[123]23(79|80)\b`).ReplaceAllStringFunc(string(source), func(port string) string {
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
