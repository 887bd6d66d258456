package startup

import (
	"bytes"
	"context"
	"fmt"
	"math/rand"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/fixture"
)

// urlDifferencesMax is the maximum number of differences that TestURLParsingMatchesEtcd reports.
const urlDifferencesMax = 20

// parsedByEtcd describes how etcd parses a URL, in the output format of the `urls` example of the crate `base`.
func parsedByEtcd(text string) string {
	urls, err := types.NewURLs([]string{text})
	if err != nil {
		return fmt.Sprintf("no %q", err.Error())
	}
	u, socket := urls[0], ""
	if strings.HasPrefix(u.Scheme, "unix") {
		socket = u.Opaque + u.Host + u.Path
	}
	return fmt.Sprintf("ok %q %q %q", u.String(), strings.ToValidUTF8(u.Host, "\ufffd"),
		strings.ToValidUTF8(socket, "\ufffd"))
}

// randomURL returns a random, possibly malformed URL like those that people and templates produce. Each part may be
// invalid, and sometimes there is an extra character.
func randomURL(r *rand.Rand) string {
	pick := func(all ...string) string { return all[r.Intn(len(all))] }
	seldom := func(one string) string {
		if r.Intn(8) == 0 {
			return one
		}
		return ""
	}
	odd := func() string {
		return pick(" ", "{", "}", "^", "|", "`", "\\", "%", "%H", "%20", "%41", "%25", "%c3%a9", "%ff", "\"", "<", ">",
			"[", "]", "@", ":", "/", "?", "#", "*", "é", "\u2028", "\t", "\n", "\x7f", "$", "&", "'", "!", "~", "=", "+",
			",", ";", "(", "\U0001f600", "\u00a0", "0", "1")
	}
	literal := func() string {
		var b strings.Builder
		for range r.Intn(10) {
			b.WriteString(pick("::", ":", ":", "1", "0", "ab", "ffff", "12345", "1.2.3.4", "01.2.3.4", "256", ".", "x", "%25"))
		}
		return "[" + pick("::1", "fe80::1", "1:2:3:4:5:6:7:8", b.String(), b.String(), b.String()) +
			seldom(pick("%25eth0", "%eth0", "%25", "%25a%20b", "%25a%2fb", "%25%c3%a9", "%25%25")) + "]"
	}
	host := pick("a", "127.0.0.1", "0.0.0.0", "localhost", "node-1.example.com", "${NODE_IP}", "%HOST%", "{{ ip }}", "",
		"[NODE]", "[1.2.3.4]", "::1", "a:1:2", literal(), literal())
	text := pick("http", "http", "http", "https", "unix", "unixs", "HTTP", "Unix", "ftp", "", "1http", "ht tp") +
		pick("://", "://", "://", "://", ":", ":/", ":///", "//", "") +
		seldom(pick("user@", "user:pass@", "us er@", "a%2fb:c%zz@", "@", ":@", "a@b@", "é@")) +
		host + pick(":2380", ":2380", ":2380", "", ":", ":99999", ":http", ":+1", " :1") +
		seldom(pick("/", "/tmp/a.sock", "/a b", "/a%20b", "/a%2Fb", "/%zz", "/é", "//", "/*", "/%2a", "/[x]")) +
		seldom(pick("?", "??", "?x=y z", "?%zz", "?é")) + seldom(pick("#", "#x", "#x y", "#%zz", "#é#", "#%c3%a9", "#\x01"))
	for r.Intn(3) == 0 {
		at := r.Intn(len(text) + 1)
		text = text[:at] + odd() + text[at:]
	}
	return strings.ToValidUTF8(text, "")
}

var marks = regexp.MustCompile("\ufffd+")

// ipv6Error matches Go's errors about a host in brackets, for all of which Quorate has one text.
var ipv6Error = regexp.MustCompile(`^no .*: (invalid host: ParseAddr|invalid IP-literal"$)`)

// TestURLParsingMatchesEtcd parses generated URLs with etcd's code and with Quorate's. Both must accept the same URLs
// with the same meaning, and reject the others with the same error. This matters because an etcd member crashes at
// every start if its cluster has a URL that it cannot parse.
func TestURLParsingMatchesEtcd(t *testing.T) {
	harness.Parallel(t)
	seed := harness.Seed(t)
	r := rand.New(rand.NewSource(seed))
	texts := make([]string, harness.Size(15_000, 50_000))
	for i := range texts {
		texts[i] = randomURL(r)
	}
	bin, err := harness.RustExample("urls")
	if err != nil {
		t.Fatal(err)
	}
	ask := exec.Command(bin)
	ask.Stdin = strings.NewReader(strings.Join(texts, "\x00") + "\x00")
	var complaint bytes.Buffer
	ask.Stderr = &complaint
	out, err := ask.Output()
	if err != nil {
		t.Fatalf("running the Rust example: %v\n%s", err, &complaint)
	}
	ours := strings.Split(strings.TrimSuffix(string(out), "\n"), "\n")
	if len(ours) != len(texts) {
		t.Fatalf("%d answers to %d texts", len(ours), len(texts))
	}
	taken, different := 0, 0
	for i, text := range texts {
		// Go shows a run of invalid UTF-8 bytes as one replacement character, while Rust may show several.
		theirs, ours := marks.ReplaceAllString(parsedByEtcd(text), "\ufffd"), marks.ReplaceAllString(ours[i], "\ufffd")
		if strings.HasPrefix(theirs, "ok ") {
			taken++
		}
		if strings.HasSuffix(ours, `is not an IPv6 address"`) && ipv6Error.MatchString(theirs) {
			continue
		}
		if theirs == ours || !utf8.ValidString(theirs) {
			continue
		}
		if different++; different <= urlDifferencesMax {
			t.Errorf("%q\netcd %s\nours %s", text, theirs, ours)
		}
	}
	if taken < len(texts)/20 || taken > len(texts)*19/20 {
		t.Errorf("etcd accepts %d of %d URLs: the sample needs both valid and invalid ones", taken, len(texts))
	}
	t.Logf("evidence: %d texts read alike by etcd and by ours, %d of them taken; %d differ",
		len(texts)-different, taken, different)
}

// TestMalformedMemberURLsCrashNoMember requests member URLs that crash etcd members, such as unexpanded templates. It
// sends them to Quorate members, and to an etcd follower of a Quorate leader. None may enter the raft log.
func TestMalformedMemberURLsCrashNoMember(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
		t.Skip("these requests crash real etcd")
	}
	c := harness.LaunchCluster(t, false, clusters.Mix("QEE").Kinds())
	ours := c.Members[0]
	c.MoveLeader(ours)
	id := c.MustID(c.Members[1])
	ask := func(m *harness.Member, within time.Duration, urls ...string) (added, updated error) {
		conn, err := m.Dial()
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), within)
		defer cancel()
		return clusters.AddLearner(urls...)(ctx, conn), clusters.UpdateMember(id, urls...)(ctx, conn)
	}
	want := harness.Error(rpctypes.ErrGRPCMemberBadURLs)
	for _, host := range []string{"${NODE_IP}", "{ }", "a b", "%HOST", "a%20b", "%41", "a^b", "a|b", "`ip`", `a\b`,
		"[NODE]", "[1.2.3.4]", "[::1%eth0]", "us er@a"} {
		added, updated := ask(ours, time.Minute, "http://"+host+":2380")
		if harness.Error(added) != want || harness.Error(updated) != want {
			t.Errorf("%q: %v, %v", host, added, updated)
		}
	}
	if _, updated := ask(ours, time.Minute); harness.Error(updated) != want {
		t.Errorf("no address: %v", updated)
	}
	// etcd validates URLs only when adding a member. It forwards this update, and waits for a result until it times
	// out.
	if _, updated := ask(c.Members[1], 5*time.Second, "http://${NODE_IP}:2380"); updated == nil {
		t.Error("an etcd member accepted an invalid peer URL")
	}
	if !strings.Contains(ours.Log(), "dropped a membership change") {
		t.Error("the leader does not say that it dropped a change")
	}
	clusters.RestartAll(t, c)
}
