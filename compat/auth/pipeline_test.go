package auth

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/testcert"
)

// TestPipelineChecksEveryEntryPoint sends every method through every entry point as every kind of caller, and checks
// the exact code and text, the line in the audit log and the account that is charged.
func TestPipelineChecksEveryEntryPoint(t *testing.T) {
	harness.Parallel(t)
	for name, entry := range entryPoints {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			f := newTestbed(t, harness.Ours)
			cells := entry(f)
			for _, c := range cells {
				f.check(c)
			}
			t.Logf("%d cells", len(cells))
		})
	}
}

// TestPipelineCoversAllRoutes fails if the server's source has a route that TestPipelineChecksEveryEntryPoint does not
// cover. New gRPC methods and their JSON paths are found in the descriptors, and fail until they are listed in needs.
func TestPipelineCoversAllRoutes(t *testing.T) {
	harness.Parallel(t)
	covered := []string{ // the probes, which need no user and have no audit line
		"/metrics", "/health", "/version", "/debug/vars", "/members", "/members/promotable/", "/downgrade/enabled",
	}
	for _, route := range slices.Concat(v2Routes, peerRoutes) {
		covered = append(covered, route.path)
	}
	covered = append(covered, httpcall.GatewayRoutes(t)...)
	for file, pattern := range map[string]string{
		"http/forwarded.rs": `"(/[a-z][a-z/]*)"`, "http/peer.rs": `"(/[a-z][a-z/]*)"`, "http/probes.rs": `"(/[a-z][a-z/]*)"`,
		"v2/mod.rs": `"(/v2/[a-z/]+)"`, "v2/discovery.rs": `NEW: &str = "(.*)"`,
		"../../../core/proto/src/generated/methods.rs": `"(/v3/[a-z/-]+)"`,
	} {
		source, err := os.ReadFile(filepath.Join(harness.Root(), "../crates/server/src/protocols", file))
		found := regexp.MustCompile(pattern).FindAllStringSubmatch(string(source), -1)
		if err != nil || len(found) == 0 {
			t.Errorf("no routes in %s: %v", file, err)
		}
		for _, match := range found {
			route := match[1]
			if !slices.ContainsFunc(covered, func(path string) bool { return strings.HasPrefix(path, route) }) {
				t.Errorf("%s of %s is not tested", route, file)
			}
		}
	}
}

// A need is the permission that a method requires of its caller.
type need int

const (
	needsNothing need = iota + 1
	needsValidToken
	needsUser
	needsKey
	needsRoot
)

// needs maps every gRPC method to the permission that it requires.
var needs = func() map[string]need {
	all := map[string]need{}
	for n, names := range map[need]string{
		needsNothing:    "Authenticate Check List Watch/Health",
		needsValidToken: "AuthStatus",
		needsUser:       "LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases MemberList Alarm Status",
		needsKey:        "Range RangeStream Put DeleteRange Txn Watch Lock Unlock Campaign Proclaim Leader Observe Resign",
		needsRoot: "Compact MemberAdd MemberRemove MemberUpdate MemberPromote Defragment Hash HashKV Snapshot " +
			"MoveLeader Downgrade AuthEnable AuthDisable UserAdd UserGet UserList UserDelete UserChangePassword " +
			"UserGrantRole UserRevokeRole RoleAdd RoleGet RoleList RoleDelete RoleGrantPermission RoleRevokePermission",
	} {
		for name := range strings.FieldsSeq(names) {
			all[name] = n
		}
	}
	return all
}()

// A principal is a kind of caller. Ann may use the keys of the requests, and bob may not.
type principal struct {
	kind, user            string
	byCertificate, isLate bool
}

var principals = []principal{
	{kind: "nobody"}, {kind: "without the permission", user: "bob"}, {kind: "with the permission", user: "ann"},
	{kind: "certificate", user: "ann", byCertificate: true}, {kind: "expired token", isLate: true},
	{kind: "certificate without a name", byCertificate: true}, {kind: "root", user: "root"},
}

var commonNames = []string{"ann", ""}

// commonName returns the name in the certificate that p presents if it uses TLS.
func (p principal) commonName() string {
	if p.byCertificate {
		return p.user
	}
	return "ann"
}

// Refusals, as they appear in responses and in the audit log.
const (
	noUser   = "user name is empty"
	badToken = "invalid auth token"
	denied   = "permission denied"
	deniedV2 = "Insufficient credentials"
)

// refusal returns the expected refusal, or an empty text.
func (p principal) refusal(n need) string {
	switch {
	case n == needsNothing:
		return ""
	case p.isLate:
		return badToken
	case n == needsValidToken:
		return ""
	case p.user == "":
		return noUser
	case n == needsKey && p.user == "bob", n == needsRoot && p.user != "root":
		return denied
	}
	return ""
}

func refusalIn(text string) string {
	for _, refusal := range []string{deniedV2, noUser, badToken, denied} {
		if strings.Contains(text, refusal) {
			return refusal
		}
	}
	return ""
}

// A cell is one request, together with its expected outcome.
type cell struct {
	title         string
	send          func() string // returns the outcome
	outcome       string        // the exact code and text
	method, user  string        // as expected in the audit line
	refusal       string
	account       string
	isFree        bool // no account is charged
	disablesUsers bool
}

// A testbed is a member with users of both APIs, limits too high to reject anything, and an audit log.
type testbed struct {
	t      *testing.T
	member *harness.Member
	client *apicase.C
	certs  *testcert.Dir
	secure int // the port with TLS
	audit  *bufio.Reader
	// charges holds the number of requests charged to each account after the previous cell.
	charges map[string]int
	// tokenRevision is the auth revision in tokens. At first, it is so high that no change of the users outdates it.
	tokenRevision uint64
	// isProbed is set if a proxy sends anonymous requests of its own: an empty transaction and a watch.
	isProbed bool
	isGRPC   bool
}

func newTestbed(t *testing.T, kind harness.Kind) *testbed {
	dir := t.TempDir()
	s, flags := testcert.ForUsers(t)
	f := &testbed{t: t, certs: s, secure: harness.FreePort(), tokenRevision: 1_000_000}
	if kind == harness.Ours {
		flags = append(flags, "--enable-v2", "--enable-console", "--audit-log-path="+dir+"/audit",
			"--limits="+fixture.WriteFile(t, dir+"/limits", `users: [{users: ["*"], requestsPerSecond: 1M}]`))
	}
	f.member = harness.Prepare(t, kind, append(flags,
		"--auth-token=jwt,sign-method=HS256,priv-key="+fixture.WriteFile(t, dir+"/secret", tokenSecret))...)
	f.member.Flags = append(f.member.Flags, "--listen-client-urls="+f.member.ClientURL()+","+fixture.LocalURL("https", f.secure))
	harness.MustStart(t, f.member)
	f.client = apicase.NewCaller(t, f.member)
	f.client.Ctx = t.Context()
	f.client.Put("a/leader=an observer gets this at once")
	f.client.Guarded("role grant r rw a b")
	if kind != harness.Ours {
		return f
	}
	file, err := os.Open(dir + "/audit")
	s.Must(err)
	t.Cleanup(func() { file.Close() })
	f.audit = bufio.NewReader(file)
	f.skipAuditLines()
	return f
}

// skipAuditLines sends a marker request, and skips the audit log up to the marker's line.
func (f *testbed) skipAuditLines() {
	httpcall.V2Call{Method: "GET", Path: "/v2/auth/roles/marker"}.Answer(f.member.ClientURL())
	f.readAudit(func(line observe.AuditRecord) bool { return line.AboutRole == "marker" })
	f.charges = f.charged()
}

// readAudit waits for the next audit line that satisfies isWanted.
func (f *testbed) readAudit(isWanted func(observe.AuditRecord) bool) (line observe.AuditRecord) {
	f.t.Helper()
	var text []byte
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		part, err := f.audit.ReadBytes('\n')
		if text = append(text, part...); err != nil {
			time.Sleep(time.Millisecond)
			continue
		}
		line = observe.AuditRecord{}
		f.certs.Must(json.Unmarshal(text, &line))
		if text = nil; isWanted(line) {
			return line
		}
	}
	f.t.Fatal("a line is missing from the audit log")
	return line
}

// chargedSample begins with a literal, which makes the search in a page of metrics many times faster.
var chargedSample = regexp.MustCompile(`quorate_user_requests_total\{user="(.*)"\} (\d+)\n`)

func (f *testbed) charged() map[string]int {
	response, err := http.Get(f.member.ClientURL() + "/metrics")
	f.certs.Must(err)
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	f.certs.Must(err)
	counts := map[string]int{}
	for _, match := range chargedSample.FindAllSubmatch(page, -1) {
		counts[string(match[1])], _ = strconv.Atoi(string(match[2]))
	}
	return counts
}

func (f *testbed) check(c cell) {
	expected := f.charges
	if !c.isFree {
		expected[c.account]++
	}
	if got := c.send(); got != c.outcome {
		f.t.Errorf("%s: expected %q, got %.300q", c.title, c.outcome, got)
	}
	line := f.readAudit(func(line observe.AuditRecord) bool {
		isProbe := strings.HasSuffix(line.Method, "/Txn") && len(line.Keys) == 0 ||
			len(line.Keys) == 1 && line.Keys[0].Key == "__lostleader"
		return line.Method == c.method && !isProbe
	})
	if line.User != c.user || refusalIn(line.Error) != c.refusal {
		f.t.Errorf("%s: expected a line with user %q and refusal %q, got %+v", c.title, c.user, c.refusal, line)
	}
	if f.charges = f.charged(); f.isProbed {
		expected[""] = max(expected[""], f.charges[""])
	}
	if !maps.Equal(f.charges, expected) {
		f.t.Errorf("%s: expected the charges %v, got %v", c.title, expected, f.charges)
	}
	if c.disablesUsers {
		f.client.Prepare("auth enable")
		f.skipAuditLines()
	}
}

const tokenSecret = "the secret of the testbed"

// token returns a JWT. The token has expired if p.isLate is set, and is
// empty for an anonymous caller or one with a certificate.
func (f *testbed) token(p principal) string {
	if p.byCertificate || p.user == "" && !p.isLate {
		return ""
	}
	user, expires := p.user, time.Now().Add(time.Hour)
	if p.isLate {
		user, expires = "root", time.Now().Add(-time.Hour)
	}
	claims := fmt.Sprintf(`{"exp":%d,"revision":%d,"username":%q}`, expires.Unix(), f.tokenRevision, user)
	return signedToken("HS256", claims, []byte(tokenSecret))
}
