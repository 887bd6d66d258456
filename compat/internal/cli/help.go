package cli

import (
	"cmp"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

var (
	HelpHeading = regexp.MustCompile(`^([A-Z][A-Za-z ]*:|[A-Z][a-z -]+ commands)$`)
	// ListedCommand matches an entry of a command list. etcdctl 3.4 lists subcommands as "lease grant<TAB>".
	ListedCommand = regexp.MustCompile(`^(?:\t([a-z -]+)\t| +([a-z][a-z0-9-]*)[ ,])`)
)

var (
	helpStart = regexp.MustCompile(`(?m)^(Usage:|NAME:|Global Flags:|The following options .*)$`)
	// usageError matches the lines of an error that tools print around their help.
	usageError = regexp.MustCompile(`^(Error: |Incorrect Usage|Cannot use two|\{"level"|$)`)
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
	"etcdctl lock --stop-on-loss", "etcdctl lock --wait", "etcdctl lock --wait duration",
	"etcdctl lock --conflict-exit-code", "etcdctl lock --conflict-exit-code int",
	"etcdctl register", "etcdctl help register", "etcdctl undo", "etcdctl help undo",
	"etcdctl auth apply", "etcdctl auth export", "etcdctl help auth apply", "etcdctl help auth export",
	"etcdctl put --if-absent", "etcdctl put --if-mod-revision", "etcdctl put --if-mod-revision int",
	"etcdctl auth init", "etcdctl cluster", "etcdctl help cluster", "etcdctl doctor", "etcdctl help doctor",
	"etcdctl ls", "etcdctl du", "etcdctl find", "etcdctl top", "etcdctl history", "etcdctl export", "etcdctl import",
	"etcdctl help ls", "etcdctl help du", "etcdctl help find", "etcdctl help top", "etcdctl help history",
	"etcdctl help export", "etcdctl help import", "etcdctl compaction --if-needed",
	"etcdutl inspect", "etcdutl native-exit", "etcdutl rescue", "etcdutl v2-to-v3",
	"etcdutl snapshot restore --config-file string",
	"etcdctl snapshot save --prefix string", "etcdctl snapshot save --prefix",
	"etcdctl snapshot save --consistency string", "etcdctl snapshot save --consistency",
}

// WithEtcdNames replaces names such as `quorate ctl` by the names of etcd's tools.
func WithEtcdNames(text string) string {
	tools, err := harness.LoadTools()
	if err != nil {
		panic(err) // every caller has already run the tools
	}
	name := filepath.Base(tools.Ours)
	return strings.NewReplacer(name+" ctl", "etcdctl", name+" utl", "etcdutl", name+" bench", "benchmark",
		name+" gateway", "etcd gateway", name+" grpc-proxy", "etcd grpc-proxy").Replace(text)
}

// WithoutProse reduces help in text to its interface: the command's name, the subcommands, and the flags with their
// types and defaults. Errors around the help, and text without help, are kept. Quorate's own commands are dropped.
func WithoutProse(text string) string {
	text = WithEtcdNames(text)
	start := helpStart.FindStringIndex(text)
	if start == nil {
		return text
	}
	kept := slices.DeleteFunc(expect.SplitLines(text[:start[0]]), func(line string) bool {
		return line == "" || !usageError.MatchString(line)
	})
	section, command := "", ""
	for _, line := range expect.SplitLines(text[start[0]:]) {
		switch {
		case strings.TrimSpace(line) == "", strings.HasPrefix(line, `Use "`), strings.HasPrefix(line, `Run "`):
		case HelpHeading.MatchString(line) || helpStart.MatchString(line):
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

// WalkHelp visits a command and all its subcommands, passing each one's help text and the flags listed in it.
func WalkHelp(ask func(args ...string) string, path []string, visit func(path []string, help string, flags []string)) {
	help := ask(append(slices.Clone(path), "--help")...)
	var below, flags []string
	part := ""
	for _, line := range expect.SplitLines(help) {
		switch {
		case line != "" && line[0] != ' ':
			part = strings.ToLower(strings.TrimSuffix(line, ":"))
		case strings.HasSuffix(part, "commands") && strings.HasPrefix(line, "  "):
			if name := strings.Fields(line)[0]; name != "help" {
				below = append(below, name)
			}
		case part == "flags" && strings.Contains(line, "--"):
			if flag := regexp.MustCompile(`--[a-z-]+`).FindString(line); flag != "--help" {
				flags = append(flags, flag)
			}
		}
	}
	visit(path, help, flags)
	for _, name := range below {
		WalkHelp(ask, append(slices.Clone(path), name), visit)
	}
}

// Covered reports whether a line of the corpus calls the command with the flag.
func Covered(lines []Command, path []string, flag string) bool {
	return slices.ContainsFunc(lines, func(c Command) bool {
		args := c.Args
		if args[0] == "@sizes" {
			args = args[1:]
		}
		if len(args) < len(path) || !slices.Equal(args[:len(path)], path) {
			return false
		}
		return flag == "" || slices.ContainsFunc(args, func(arg string) bool {
			name, _, _ := strings.Cut(arg, "=")
			return name == flag
		})
	})
}
