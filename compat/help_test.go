package compat

import (
	"cmp"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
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

var (
	helpHeading = regexp.MustCompile(`^([A-Z][A-Za-z ]*:|[A-Z][a-z -]+ commands)$`)
	// listedCommand matches an entry of a command list. etcdctl 3.4 lists subcommands as "lease grant<TAB>".
	listedCommand = regexp.MustCompile(`^(?:\t([a-z -]+)\t| +([a-z][a-z0-9-]*)[ ,])`)
)

// pages returns the help of the command at path and of all its subcommands, keyed by command.
func (h helpTool) pages(path ...string) map[string]string {
	text := h.help(append(slices.Clone(path), "--help")...)
	found := map[string]string{strings.Join(path, " "): text}
	section := ""
	for _, line := range splitLines(text) {
		if helpHeading.MatchString(line) {
			section = strings.ToLower(line)
		}
		name := listedCommand.FindStringSubmatch(line)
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

var (
	helpStart = regexp.MustCompile(`(?m)^(Usage:|NAME:|Global Flags:|The following options .*)$`)
	// usageError matches the lines of an error that tools print around their help.
	usageError = regexp.MustCompile(`^(Error: |Incorrect Usage|Cannot use two|Unknown help topic|\{"level"|$)`)
	// usagePath matches the words of a usage line that name the command.
	usagePath = regexp.MustCompile(`^\s+[a-z][a-z0-9-]*( [a-z][a-z0-9-]*)*`)
	// The default value at the end of a flag's description, in the formats of pflag and urfave/cli.
	pflagDefault  = regexp.MustCompile(` \(default (".*"|\[.*\]|true|-?[0-9][0-9.hmsµn]*)\)$`)
	urfaveDefault = regexp.MustCompile(` \(default: [^ ]*\)$`)
	flagHead      = regexp.MustCompile(`^ +(-\S+( \S+)*)(  |$)`)
)

// quorateOnly lists the commands and flags that only Quorate's help has.
var quorateOnly = []string{
	"etcdctl auth why", "etcdctl snapshot restore", "etcdctl snapshot status", "etcdctl make-mirror --prune",
	"etcdctl auth init", "etcdctl cluster", "etcdctl help cluster",
	"etcdctl ls", "etcdctl du", "etcdctl find", "etcdctl top", "etcdctl history", "etcdctl export", "etcdctl import",
	"etcdctl help ls", "etcdctl help du", "etcdctl help find", "etcdctl help top", "etcdctl help history",
	"etcdctl help export", "etcdctl help import",
	"etcdutl inspect", "etcdutl native-exit", "etcdutl rescue", "etcdutl v2-to-v3",
}

// withEtcdNames replaces names such as `quorate ctl` by the names of etcd's tools.
func withEtcdNames(text string) string {
	tools, err := harness.LoadTools()
	if err != nil {
		panic(err) // every caller has already run the tools
	}
	name := filepath.Base(tools.Ours)
	return strings.NewReplacer(name+" ctl", "etcdctl", name+" utl", "etcdutl", name+" bench", "benchmark",
		name+" gateway", "etcd gateway", name+" grpc-proxy", "etcd grpc-proxy").Replace(text)
}

// withoutProse reduces help in text to its interface: the command's name, the subcommands, and the flags with their
// types and defaults. Errors around the help, and text without help, are kept. Quorate's own commands are dropped.
func withoutProse(text string) string {
	text = withEtcdNames(text)
	start := helpStart.FindStringIndex(text)
	if start == nil {
		return text
	}
	kept := slices.DeleteFunc(splitLines(text[:start[0]]), func(line string) bool {
		return line == "" || !usageError.MatchString(line)
	})
	section, command := "", ""
	for _, line := range splitLines(text[start[0]:]) {
		switch {
		case strings.TrimSpace(line) == "", strings.HasPrefix(line, `Use "`), strings.HasPrefix(line, `Run "`):
		case helpHeading.MatchString(line) || helpStart.MatchString(line):
			section = strings.ToLower(strings.TrimSuffix(line, ":"))
			if strings.HasPrefix(section, "the following options") {
				section = "global flags"
			}
		case line[0] != ' ' && section != "examples", usageError.MatchString(line):
			kept = append(kept, line)
		case section == "usage":
			// urfave/cli writes the placeholder for a subcommand without brackets.
			command = strings.TrimSuffix(strings.TrimSpace(usagePath.FindString(line)), " command")
			// etcd's benchmark shows the optional key of txn-mixed without brackets.
			command = strings.Replace(command, "txn-mixed key", "txn-mixed", 1)
			// etcdctl 3.4 leaves the name of its help command empty.
			kept = append(kept, "usage: "+cmp.Or(command, "etcdctl help"))
		case strings.HasSuffix(section, "commands"):
			if name := strings.Fields(line)[0]; !slices.Contains(quorateOnly, command+" "+name) {
				kept = append(kept, section+": "+name)
			}
		case strings.HasSuffix(section, "flags") && flagHead.MatchString(line):
			if head := flagHead.FindStringSubmatch(line)[1]; !slices.Contains(quorateOnly, command+" "+head) {
				kept = append(kept, section+": "+head+pflagDefault.FindString(line))
			}
		case strings.HasSuffix(section, "options") && flagHead.MatchString(line):
			// etcdctl 3.4 shows "simple" as the placeholder for the value of --output.
			head := strings.ReplaceAll(flagHead.FindStringSubmatch(line)[1], " simple", " value")
			kept = append(kept, section+": "+head+urfaveDefault.FindString(line))
		case section == "version", section == "aliases":
			kept = append(kept, section+": "+strings.TrimSpace(line))
		}
	}
	return strings.Join(kept, "\n") + "\n"
}

// withoutDescriptions masks the descriptions in the output of `__complete`, and drops Quorate's own subcommands of
// the command that args complete.
func withoutDescriptions(tool string, args []string, text string) string {
	var kept []string
	for _, line := range strings.Split(text, "\n") {
		word, _, described := strings.Cut(line, "\t")
		if slices.Contains(quorateOnly, strings.Join(slices.Concat([]string{tool}, args[:max(len(args)-1, 0)], []string{word}), " ")) {
			continue
		}
		if described {
			word += "\tDESCRIPTION"
		}
		kept = append(kept, word)
	}
	return strings.Join(kept, "\n")
}

// helpPairs returns each of etcd's tools, apart from the server, together with Quorate's counterpart.
func helpPairs(t *testing.T) [][2]helpTool {
	t.Helper()
	tools := ownTools(t)
	benchmark, _ := benchmarkTools(t)
	pair := func(api, ours string, theirs ...string) [2]helpTool {
		return [2]helpTool{{theirs, api}, {[]string{tools.Ours, ours}, api}}
	}
	return [][2]helpTool{
		pair("", "ctl", tools.Etcdctl),
		pair("2", "ctl", api2Tool(t)),
		pair("", "utl", tools.Etcdutl),
		pair("", "bench", benchmark),
		pair("", "gateway", tools.Etcd, "gateway"),
		pair("", "grpc-proxy", tools.Etcd, "grpc-proxy"),
	}
}

// TestHelpListsEverything checks that Quorate's help has every command and flag of etcd's tools, with the same type
// and default. The server's flags are compared in flags_test.go.
func TestHelpListsEverything(t *testing.T) {
	t.Parallel()
	for _, pair := range helpPairs(t) {
		ours, flags := pair[1].pages(), 0
		for command, page := range pair[0].pages() {
			if strings.HasPrefix(command, "completion") {
				continue // cobra's default has a subcommand for each shell, where Quorate takes an argument
			}
			listed := splitLines(withoutProse(ours[command]))
			for _, line := range splitLines(withoutProse(page)) {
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
	for _, line := range splitLines(page) {
		if commandLine.MatchString(line) && !strings.Contains(line, " - ") {
			continue
		}
		line = textDefault.ReplaceAllString(line, "")
		parts := sentenceEnd.Split(line, -1)
		if name := listedCommand.FindString(line); name != "" {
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
	t.Parallel()
	tools := ownTools(t)
	old, err := harness.Etcd34()
	if err != nil {
		t.Fatal(err)
	}
	theirs := []helpTool{{words: []string{old, "gateway"}}, {words: []string{old, "grpc-proxy"}}, {[]string{api2Tool(t)}, "3"}}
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
