// Package cli runs command-line tools, and masks the parts of their output that differ between runs.
package cli

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// Command is one line of a corpus, which is a file of commands in testdata.
type Command struct {
	Line  int
	Text  string
	Args  []string
	Env   []string // NAME=value, from the words before the command
	Stdin string
	Lines int  // send SIGINT after this many lines of output; 0 waits for the exit
	Mixed bool // the output is ordered by random IDs, so it is sorted before the comparison
	// A line with an exit code is one that etcd's tool accepts, and that Quorate must refuse with Reason.
	ExitCode int
	Reason   string
}

// CheckRefusal asserts the result of a line with an ExitCode. out is the output of Quorate's tool.
func (c Command) CheckRefusal(t testing.TB, out string) {
	t.Helper()
	if !strings.Contains(out, c.Reason) || !strings.HasSuffix(out, fmt.Sprintf("exit %d\n", c.ExitCode)) {
		t.Errorf("line %d: %s\ngave:\n%s", c.Line, c.Text, out)
	}
}

// ParseCorpus reads the commands of a corpus file. README.md describes the format.
func ParseCorpus(t *testing.T, file string) []Command {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var list []Command
	for i, line := range expect.SplitLines(string(text)) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		words, err := splitWords(line)
		if err != nil {
			t.Fatalf("%s:%d: %v", file, i+1, err)
		}
		c := Command{Line: i + 1, Text: line}
		if n, ok := strings.CutPrefix(words[0], "@fails="); ok {
			if c.ExitCode, err = strconv.Atoi(n); err != nil {
				t.Fatalf("%s:%d: %v", file, i+1, err)
			}
			c.Reason, words = words[1], words[2:]
		}
		if n, ok := strings.CutPrefix(words[0], "@lines="); ok {
			if c.Lines, err = strconv.Atoi(n); err != nil {
				t.Fatalf("%s:%d: %v", file, i+1, err)
			}
			words = words[1:]
		}
		if words[0] == "@mixed" {
			c.Mixed, words = true, words[1:]
		}
		for Environment.MatchString(words[0]) {
			c.Env, words = append(c.Env, words[0]), words[1:]
		}
		if n := len(words); n > 2 && words[n-2] == "<<<" {
			c.Stdin, words = words[n-1], words[:n-2]
		}
		c.Args = words
		list = append(list, c)
	}
	return list
}

// splitWords splits a line into words like a shell. Single quotes are literal, and double quotes allow backslash
// escapes for a newline, a tab, a backslash and a double quote.
func splitWords(line string) ([]string, error) {
	var words []string
	var word strings.Builder
	inWord, quote := false, byte(0)
	for i := 0; i < len(line); i++ {
		ch := line[i]
		switch {
		case quote == '\'' && ch == '\'', quote == '"' && ch == '"':
			quote = 0
		case quote == '"' && ch == '\\' && i+1 < len(line):
			i++
			switch line[i] {
			case 'n':
				word.WriteByte('\n')
			case 't':
				word.WriteByte('\t')
			default:
				word.WriteByte(line[i])
			}
		case quote != 0:
			word.WriteByte(ch)
		case ch == '\'' || ch == '"':
			quote, inWord = ch, true
		case ch == ' ' || ch == '\t':
			if inWord {
				words = append(words, word.String())
				word.Reset()
				inWord = false
			}
		default:
			word.WriteByte(ch)
			inWord = true
		}
	}
	if quote != 0 {
		return nil, fmt.Errorf("unclosed %c", quote)
	}
	if inWord {
		words = append(words, word.String())
	}
	return words, nil
}

// Shell runs the commands of one tool against one server, and masks output that differs from run to run.
type Shell struct {
	Tool   []string // program and leading arguments
	M      *harness.Member
	Dir    string
	lease  string   // the lease granted last, in hex
	leases []string // all granted leases, in hex
	added  string   // the member added last, in hex
	ids    [][2]string
	Names  map[string]string // more variables; output shows their names instead of their values
}

func NewShell(t *testing.T, m *harness.Member, tool ...string) *Shell {
	t.Helper()
	client := m.Client()
	defer client.Close()
	p, err := client.MemberList(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	s := &Shell{Tool: tool, M: m, Dir: t.TempDir(), Names: map[string]string{
		"$MEMBER": strconv.FormatUint(p.Header.MemberId, 16),
	}}
	for _, id := range []struct {
		id   uint64
		name string
	}{{p.Header.MemberId, "MEMBER"}, {p.Header.ClusterId, "CLUSTER"}} {
		s.ids = append(s.ids, [2]string{fmt.Sprintf("%016x", id.id), id.name},
			[2]string{strconv.FormatUint(id.id, 16), id.name},
			[2]string{strconv.FormatUint(id.id, 10), id.name})
	}
	return s
}

var (
	Environment = regexp.MustCompile(`^[A-Z_]+=`)

	Granted   = regexp.MustCompile(`lease ([0-9a-f]+) granted`)
	added     = regexp.MustCompile(`Member +([0-9a-f]+) added`)
	grantedID = regexp.MustCompile(`"ID":(\d+)`)
)

// PieceEnds matches the separators at which @mixed output is split before it is sorted.
var PieceEnds = regexp.MustCompile(`[\[\]{},"= ]+`)

// logMoment matches the fields of a log line that depend on the time or the implementation.
// unknownValue matches the value of an unknown variable, which only etcdctl logs.
var unknownValue = regexp.MustCompile(`("environment-variable":"\w+=)[^"]+`)

var logMoment = regexp.MustCompile(`"(ts|caller)":"[^"]*",|,"stacktrace":"[^"]*"`)

// masks replace the values that differ between two correct runs.
var masks = []struct {
	find *regexp.Regexp
	with string
}{
	{regexp.MustCompile(`\b[0-9a-f]{12,16}\b`), "ID"},
	{regexp.MustCompile(`\b[0-9]{17,20}\b`), "NUMBER"},
	{regexp.MustCompile(` +(MEMBER|CLUSTER|ID)\b`), " $1"}, // an ID with leading zeros is padded
	{regexp.MustCompile(`"TTL" : \d+(\n"GrantedTTL")`), `"TTL" : N$1`},
	{regexp.MustCompile(`\btook [0-9.]+(ns|µs|ms|s)`), "took TIME"},
	{regexp.MustCompile(`took = [0-9.]+(ns|µs|ms|s)`), "took = TIME"},
	{regexp.MustCompile(`took: [0-9.]+(ns|µs|ms|s)`), "took: TIME"},
	{regexp.MustCompile(`"took":"[^"]*"`), `"took":"TIME"`},
	{regexp.MustCompile(`Took [0-9.]+(ns|µs|ms|s)`), "Took TIME"},
	// Go prints a struct here, including memory addresses.
	{regexp.MustCompile(`(marshal unsupported for type \S+) \(&\{.*\}\)`), "$1"},
	{regexp.MustCompile(`"Took" : [0-9.]+(ns|µs|ms|s)`), `"Took" : TIME`},
	{regexp.MustCompile(`│ [0-9.]+(ns|µs|ms|s) │`), "│ TIME │"},
	{regexp.MustCompile(`larger than max \(\d+ vs`), "larger than max (N vs"}, // the size depends on the length of IDs
	{regexp.MustCompile(`[0-9.]+ [kM]?B\b`), "SIZE"},
	{regexp.MustCompile(`\b[0-9]+%`), "PERCENT"},
	{regexp.MustCompile(`"(raftIndex|raftAppliedIndex|dbSize|dbSizeInUse|raft_term|raftTerm)":\d+`), `"$1":N`},
	{regexp.MustCompile(`"(RaftIndex|RaftAppliedIndex|DBSize|DBSizeInUse|RaftTerm)" : \d+`), `"$1" : N`},
	{regexp.MustCompile(`(true|false), (true|false), \d+, \d+, \d+,`), "$1, $2, T, I, A,"},
	{regexp.MustCompile(`│ (true|false) │ (true|false) │ \d+ │ \d+ │ \d+ │`), "│ $1 │ $2 │ T │ I │ A │"},
	{regexp.MustCompile(`remaining\((\d+)s\)`), "remaining(Ns)"},
	{regexp.MustCompile(`"ttl":\d+`), `"ttl":N`},
}

func (s *Shell) Mask(text string) string {
	var kept []string
	for _, line := range expect.SplitLines(text) {
		if !strings.HasPrefix(line, `{"level":`) { // the client library's log is not compared
			kept = append(kept, line)
		} else if strings.Contains(line, "environment variable") {
			kept = append(kept, logMoment.ReplaceAllString(unknownValue.ReplaceAllString(line, "${1}***"), ""))
		}
	}
	kept = slices.DeleteFunc(kept, func(line string) bool {
		return strings.HasPrefix(line, "Hint: ") || // only Quorate adds remedies
			strings.HasPrefix(line, "stty: ") // etcdctl runs stty, which fails without a terminal
	})
	text = WithoutProse(expect.JoinLines(kept))
	for i, lease := range s.leases {
		for _, form := range []string{fmt.Sprintf("%016s", lease), lease} { // only some commands pad the ID
			text = strings.ReplaceAll(text, form, fmt.Sprint("LEASE", i))
		}
		if n, err := strconv.ParseInt(lease, 16, 64); err == nil {
			text = strings.ReplaceAll(text, strconv.FormatInt(n, 10), fmt.Sprint("LEASE", i))
		}
	}
	for _, id := range s.ids {
		text = strings.ReplaceAll(text, id[0], id[1])
	}
	for name, value := range s.Names {
		if name != "$MEMBER" { // already masked as an ID above
			text = strings.ReplaceAll(text, value, name)
		}
	}
	text = strings.NewReplacer(s.M.ClientURL(), "CLIENT-URL", s.M.PeerURL(), "PEER-URL",
		s.M.Endpoint(), "ENDPOINT", s.Dir, "DIR").Replace(text)
	if strings.Contains(text, "───") { // a table's column widths depend on the masked values
		text = regexp.MustCompile(`─+`).ReplaceAllString(text, "─")
		text = regexp.MustCompile(` +`).ReplaceAllString(text, " ")
	}
	for _, m := range masks {
		text = m.find.ReplaceAllString(text, m.with)
	}
	return text
}

// Run runs a command and returns its masked stdout, stderr and exit code.
func (s *Shell) Run(ctx context.Context, c Command) string {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	args := append([]string{}, s.Tool[1:]...)
	variables := []string{"$LEASE", s.lease, "$DIR", s.Dir, "$ENDPOINT", s.M.Endpoint(), "$ADDED", s.added}
	for name, value := range s.Names {
		variables = append(variables, name, value)
	}
	names := strings.NewReplacer(variables...)
	if !contains(c.Args, "--endpoints") && !contains(c.Args, "-d") {
		args = append(args, "--endpoints="+s.M.Endpoint())
	}
	for _, arg := range c.Args {
		args = append(args, names.Replace(arg))
	}
	cmd := exec.CommandContext(ctx, s.Tool[0], args...)
	cmd.Env = harness.CleanEnv()
	for _, setting := range c.Env {
		cmd.Env = append(cmd.Env, names.Replace(setting))
	}
	cmd.Dir = s.Dir
	if c.Stdin != "" {
		cmd.Stdin = strings.NewReader(c.Stdin)
	}
	var stdout, stderr bytes.Buffer
	cmd.Stderr = &stderr
	var err error
	if c.Lines == 0 {
		cmd.Stdout = &stdout
		err = cmd.Run()
	} else {
		err = RunLines(cmd, &stdout, c.Lines)
	}
	if found := Granted.FindStringSubmatch(stdout.String()); found != nil {
		s.granted(found[1])
	} else if found := grantedID.FindStringSubmatch(stdout.String()); found != nil && c.Args[0] == "lease" {
		if n, err := strconv.ParseInt(found[1], 10, 64); err == nil && n > 1<<40 {
			s.granted(fmt.Sprintf("%016x", n))
		}
	}
	if found := added.FindStringSubmatch(stdout.String()); found != nil {
		s.added = found[1]
	}
	code := cmd.ProcessState.ExitCode()
	if contains(c.Args, "protobuf") {
		text := fields(stdout.Bytes())
		stdout.Reset()
		stdout.WriteString(text)
	}
	if c.Lines > 0 && err == nil {
		code = 0
	}
	if ctx.Err() != nil {
		return "did not end\n" + s.Mask(stdout.String()) + s.Mask(stderr.String())
	}
	out := s.Mask(stdout.String())
	if strings.HasPrefix(c.Args[0], "__complete") {
		out = withoutDescriptions("etcdctl", c.Args[1:], out)
	}
	if c.Mixed {
		pieces := strings.Split(PieceEnds.ReplaceAllString(out, "\n"), "\n")
		slices.Sort(pieces)
		out = expect.JoinLines(pieces)
	}
	return fmt.Sprintf("%s%sexit %d\n", out, Mark(s.Mask(stderr.String())), code)
}

func (s *Shell) granted(lease string) {
	lease = strings.TrimLeft(lease, "0")
	if s.lease = lease; !contains(s.leases, lease) {
		s.leases = append(s.leases, lease)
	}
}

func contains(list []string, one string) bool {
	for _, other := range list {
		if one == other {
			return true
		}
	}
	return false
}

// Mark prefixes each non-empty line of stderr with "2> ".
func Mark(text string) string {
	var out strings.Builder
	for _, line := range expect.SplitLines(strings.TrimRight(text, "\n")) {
		if line != "" {
			fmt.Fprintf(&out, "2> %s\n", line)
		}
	}
	return out.String()
}

// RunLines reads n lines and then interrupts the command, as a user would by Ctrl-C.
func RunLines(cmd *exec.Cmd, out *bytes.Buffer, n int) error {
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	reader := bufio.NewReader(pipe)
	for range n {
		line, err := reader.ReadString('\n')
		out.WriteString(line)
		if err != nil {
			return cmd.Wait() // an early exit shows in the exit code
		}
	}
	_ = cmd.Process.Signal(syscall.SIGINT)
	_, _ = io.Copy(io.Discard, reader)
	_ = cmd.Wait()
	return nil
}

// CompareShells calls run for all shells concurrently, compares each output with the first, and returns the first.
func CompareShells(t testing.TB, what string, names []string, run func(i int) string) string {
	t.Helper()
	out := make([]string, len(names))
	var shells sync.WaitGroup
	for i := range names {
		shells.Go(func() { out[i] = run(i) })
	}
	shells.Wait()
	for i := range out[1:] {
		if out[0] != out[i+1] {
			t.Errorf("%s\n%s:\n%s%s:\n%s", what, names[0], out[0], names[i+1], out[i+1])
		}
	}
	return out[0]
}

// CtlShell starts a server with the options that a corpus requires, and returns a shell for it.
func CtlShell(t *testing.T, kind harness.Kind, demands map[string]bool, tool ...string) *Shell {
	t.Helper()
	m := harness.Prepare(t, kind, "--bcrypt-cost=4") // a low cost, because many commands log in
	names := map[string]string{}
	if demands["v2"] {
		m.Flags = append(m.Flags, "--enable-v2")
	}
	if demands["tls"] {
		s := testcert.NewDir(t)
		s.Issue("server", nil, nil)
		s.Issue("other", s.Authority("other", nil), nil)
		s.Write("broken.pem", []byte("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"))
		s.Write("text.pem", []byte("text\n"))
		s.Write("strange.pem", []byte("-----BEGIN STRANGE-----\nAAAA\n-----END STRANGE-----\n"))
		s.Write("twice.pem", append(slices.Clone(s.Root.Pem), s.Root.Pem...))
		keys, err := os.ReadFile(s.Path("good-key.pem"))
		s.Must(err)
		s.Write("both.pem", append(keys, keys...))
		address, plain := fixture.LocalAddress(harness.FreePort()), filepath.Join(t.TempDir(), "plain:1")
		socket := filepath.Join(t.TempDir(), "127.0.0.1:1")
		sockets := ",unixs://" + socket + ",unix://" + plain
		if demands["v2"] {
			sockets = "" // etcd 3.4 does not support sockets with a path
		}
		m.Flags = append(m.Flags, "--cert-file="+s.Path("server.pem"), "--key-file="+s.Path("server-key.pem"),
			"--trusted-ca-file="+s.Path("ca.pem"),
			"--listen-client-urls="+m.ClientURL()+",https://"+address+sockets)
		names["$PLAIN"] = plain
		names["$TLS"], names["$FILES"], names["$SOCKET"] = address, s.Dir, socket
	}
	harness.MustStart(t, m)
	s := NewShell(t, m, tool...)
	for name, value := range names {
		s.Names[name] = value
	}
	if demands["auth"] {
		for _, line := range []string{"user add root:rootpw", "role add r", "role grant-permission r readwrite k",
			"user add u:pw", "user grant-role u r", "auth enable"} {
			if out, err := m.Etcdctl(strings.Fields(line)...); err != nil {
				t.Fatal(line, err, out)
			}
		}
	}
	return s
}

// fields formats a protobuf message as text, so that IDs can be masked. Bytes that parse as a message are shown as a
// nested message.
func fields(message []byte) string {
	text, ok := fieldsOf(message)
	if !ok {
		return string(message) // not protobuf, but a plain-text message
	}
	return text + "\n"
}

func fieldsOf(message []byte) (string, bool) {
	var parts []string
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			return "", false
		}
		message = message[n:]
		value := ""
		switch kind {
		case protowire.VarintType:
			v, size := protowire.ConsumeVarint(message)
			value, n = fmt.Sprint(v), size
		case protowire.BytesType:
			v, size := protowire.ConsumeBytes(message)
			inner, ok := fieldsOf(v)
			if value, n = inner, size; !ok || size <= 1 {
				value = fmt.Sprintf("%q", v)
			}
		default:
			n = protowire.ConsumeFieldValue(number, kind, message)
			value = fmt.Sprintf("%x", message[:max(n, 0)])
		}
		if n < 0 {
			return "", false
		}
		message = message[n:]
		parts = append(parts, fmt.Sprintf("%d: %s", number, value))
	}
	return "{" + strings.Join(parts, ", ") + "}", true
}
