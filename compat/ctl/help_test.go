package ctl

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// helpTool is a command whose help pages a test reads.
type helpTool struct {
	words []string // the program and its leading arguments
	api   string   // the value of ETCDCTL_API, if any
}

// help returns the output of the tool for args.
func (h helpTool) help(args ...string) string {
	cmd := exec.Command(h.words[0], slices.Concat(h.words[1:], args)...)
	cmd.Env = harness.CleanEnv()
	if h.api != "" {
		cmd.Env = append(cmd.Env, "ETCDCTL_API="+h.api)
	}
	out, _ := cmd.CombinedOutput() // some tools exit with an error after printing help
	return string(out)
}

// pages returns the help of the command at path and of all its subcommands, keyed by command.
func (h helpTool) pages(path ...string) map[string]string {
	text := h.help(append(slices.Clone(path), "--help")...)
	found := map[string]string{strings.Join(path, " "): text}
	section := ""
	for _, line := range expect.SplitLines(text) {
		if cli.HelpHeading.MatchString(line) {
			section = strings.ToLower(line)
		}
		name := cli.ListedCommand.FindStringSubmatch(line)
		if !strings.Contains(section, "commands") || name == nil || name[2] == "help" || len(path) > 1 {
			continue
		}
		for command, page := range h.pages(slices.Concat(path, strings.Fields(name[1]+name[2]))...) {
			found[command] = page
		}
		if name[2] == "options" {
			found["options"] = h.help("options")
		}
	}
	return found
}

// helpPairs returns each of etcd's tools, apart from the server, together with Quorate's counterpart.
func helpPairs(t *testing.T) [][2]helpTool {
	t.Helper()
	tools := fixture.OwnTools(t)
	benchmark, _ := benchmarkTools(t)
	pair := func(api, ours string, theirs ...string) [2]helpTool {
		return [2]helpTool{{theirs, api}, {[]string{tools.Ours, ours}, api}}
	}
	return [][2]helpTool{
		pair("", "ctl", tools.Etcdctl),
		pair("2", "ctl", fixture.Etcdctl34(t)),
		pair("", "utl", tools.Etcdutl),
		pair("", "bench", benchmark),
		pair("", "gateway", tools.Etcd, "gateway"),
		pair("", "grpc-proxy", tools.Etcd, "grpc-proxy"),
	}
}

// TestHelpListsEverything checks that Quorate's help has every command and flag of etcd's tools, with the same type
// and default. The server's flags are compared in startup/flags_test.go.
func TestHelpListsEverything(t *testing.T) {
	harness.Parallel(t)
	for _, pair := range helpPairs(t) {
		ours, flags := pair[1].pages(), 0
		for command, page := range pair[0].pages() {
			if strings.HasPrefix(command, "completion") {
				continue // cobra's default has a subcommand for each shell, where Quorate takes an argument
			}
			listed := expect.SplitLines(cli.WithoutProse(ours[command]))
			for _, line := range expect.SplitLines(cli.WithoutProse(page)) {
				flags += strings.Count(line, "--")
				if !slices.Contains(listed, line) {
					t.Errorf("the help of %q %s lacks %q", pair[1].words[1], command, line)
				}
			}
		}
		if flags < 8 {
			t.Errorf("found only %d flags in the help of %v", flags, pair[0].words)
		}
	}
}

var (
	// sentenceEnd matches the end of a sentence, and the gap between two columns.
	sentenceEnd = regexp.MustCompile(`[.!?]\s|\t|  | - | \(default`)
	helpWord    = regexp.MustCompile(`[a-z0-9]+(['/_.=-][a-z0-9]+)*`)
	// textDefault matches a flag's quoted default value, which is interface and not prose.
	textDefault = regexp.MustCompile(`\(default:? "[^"]*"\)|^ +--\S+ '.*'$`)
	// commandLine matches usage lines and examples, which are syntax and not prose.
	commandLine = regexp.MustCompile(`^\s*(\$ |PS> )?(etcdctl|etcdutl|benchmark|etcd) .*[-<\[/]`)
)

// helpWords reduces text to its lower-case words, each with a space before and after it.
func helpWords(text string) string {
	return " " + strings.Join(helpWord.FindAllString(strings.ToLower(text), -1), " ") + " "
}

// helpSentences returns the sentences of a help page that have at least six words, in the form of helpWords.
func helpSentences(page string) []string {
	var found []string
	for _, line := range expect.SplitLines(page) {
		if commandLine.MatchString(line) && !strings.Contains(line, " - ") {
			continue
		}
		line = textDefault.ReplaceAllString(line, "")
		parts := sentenceEnd.Split(line, -1)
		if name := cli.ListedCommand.FindString(line); name != "" {
			// The longest name in a command list has only one space before its description.
			parts = append(parts, sentenceEnd.Split(line[len(name):], -1)...)
		}
		for _, part := range parts {
			if words := helpWords(part); len(strings.Fields(words)) >= 6 {
				found = append(found, words)
			}
		}
	}
	return found
}

// TestHelpIsInOurOwnWords fails if Quorate's help contains a sentence of six or more words from the help of etcd 3.7,
// etcd 3.4 or their tools. Case, punctuation and line breaks are ignored.
func TestHelpIsInOurOwnWords(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	old, err := harness.Etcd34()
	if err != nil {
		t.Fatal(err)
	}
	theirs := []helpTool{{words: []string{old, "gateway"}}, {words: []string{old, "grpc-proxy"}}, {[]string{fixture.Etcdctl34(t)}, "3"}}
	ourPages := map[string]string{"--help": helpTool{words: []string{tools.Ours}}.help("--help")}
	for _, pair := range helpPairs(t) {
		theirs = append(theirs, pair[0])
		for command, page := range pair[1].pages() {
			ourPages[strings.TrimSpace(pair[1].words[1]+pair[1].api+" "+command)] = page
		}
	}
	sentences := slices.Concat(helpSentences(helpTool{words: []string{old}}.help("--help")),
		helpSentences(helpTool{words: []string{tools.Etcd}}.help("--help")))
	for _, tool := range theirs {
		sentences = append(sentences, helpSentences(tool.help("help", "--help"))...)
		for _, page := range tool.pages() {
			sentences = append(sentences, helpSentences(page)...)
		}
	}
	slices.Sort(sentences)
	sentences = slices.Compact(sentences)
	if len(sentences) < 400 || len(ourPages) < 100 {
		t.Errorf("found only %d sentences of etcd and %d help pages of Quorate", len(sentences), len(ourPages))
	}
	for command, page := range ourPages {
		words := helpWords(page)
		for _, sentence := range sentences {
			if strings.Contains(words, sentence) {
				t.Errorf("the help of %q has a sentence of etcd:%s", command, sentence)
			}
		}
	}
	if !t.Failed() {
		t.Logf("evidence: none of %d help pages contains any of %d sentences from etcd's help", len(ourPages), len(sentences))
	}
}
