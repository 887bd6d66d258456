package startup

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"unicode/utf16"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// inUTF16 encodes a text as Windows editors do: UTF-16 with a byte-order mark.
func inUTF16(text string, littleEndian bool) string {
	var out []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		high, low := byte(unit>>8), byte(unit)
		if littleEndian {
			high, low = low, high
		}
		out = append(out, high, low)
	}
	return string(out)
}

// savedAs are the encodings in which editors save a configuration file.
var savedAs = map[string]func(string) string{
	"UTF-16 of Windows":       func(text string) string { return inUTF16(strings.ReplaceAll(text, "\n", "\r\n"), true) },
	"UTF-16 in network order": func(text string) string { return inUTF16(text, false) },
	"UTF-8 with a mark":       func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") },
	"lines of an old Mac":     func(text string) string { return strings.ReplaceAll(text, "\n", "\r") },
}

// TestFlagsFileEncodings checks that both servers read the same configuration from a file in each encoding. The first
// line is a comment, which would swallow the rest if line ends were misread.
func TestFlagsFileEncodings(t *testing.T) {
	harness.Parallel(t)
	if testing.Short() {
		t.Skip("starts members")
	}
	for name, save := range savedAs {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			pair := startPair(t, func(m *harness.Member) {
				file := byFile(t, m, "# the member's configuration\n"+everyKey)
				text, err := os.ReadFile(file)
				if err == nil {
					err = os.WriteFile(file, []byte(save(string(text))), 0o600)
				}
				if err != nil {
					t.Fatal(err)
				}
			})
			compareStarts(t, pair)
		})
	}
}

// TestFlagsWithMalformedValues compares how both servers handle typical mistakes: unexpanded template variables in
// addresses, and other spellings of log levels.
func TestFlagsWithMalformedValues(t *testing.T) {
	harness.Parallel(t)
	flagBin(t, harness.Ours)
	var jobs []func() error
	for _, host := range []string{"${IP}", "{ }", "%HOST%", "a b", "%41", "[NODE]", "[1.2.3.4]", "[::1%eth0]", "[::1%25eth0]",
		"a:1", "us er@a", "127.0.0.1/"} {
		for _, flag := range []string{"listen-peer-urls", "advertise-client-urls", "initial-cluster"} {
			value := "http://" + host + ":1"
			if flag == "initial-cluster" {
				value = "default=" + value
			}
			jobs = append(jobs, sameEnd(t, "--"+flag+"="+value))
		}
	}
	for _, level := range []string{"warning", "WARN", "Warning", "Info", "warn ", "trace"} {
		jobs = append(jobs, sameEnd(t, "--log-level="+level, "--heartbeat-interval=0"))
	}
	for _, err := range parallel(4, jobs) {
		t.Error(err)
	}
}

// sameEnd returns a job that starts both servers with args and compares the outcomes.
func sameEnd(t *testing.T, args ...string) func() error {
	return func() error {
		out := fixture.Both(func(kind harness.Kind) string {
			return flagRun(t, kind, nil, append(ownPorts("--", "="), args...)...).outcome()
		})
		if !sameOrOtherIPv6Reason(out[0], out[1]) {
			return fmt.Errorf("%q:\n   etcd: %s\nquorate: %s", args, out[0], out[1])
		}
		return nil
	}
}

// sameOrOtherIPv6Reason reports whether two outcomes are equal, apart from the reason why a host in brackets is no IPv6
// address. Go has many texts for that, and Quorate has one.
func sameOrOtherIPv6Reason(etcd, ours string) bool {
	before, reason, _ := strings.Cut(ours, "invalid host: ")
	if !strings.HasSuffix(reason, " is not an IPv6 address") {
		return etcd == ours
	}
	return strings.HasPrefix(etcd, before+"invalid host: ParseAddr(") || etcd == before+"invalid IP-literal"
}
