package auth

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/observe"
)

// TestAuditLogFollowsPolicy sends various requests under an audit policy, and checks the audit log.
func TestAuditLogFollowsPolicy(t *testing.T) {
	harness.Parallel(t)
	dir := t.TempDir()
	log := filepath.Join(dir, "log", "audit.json")
	// Save the policy as a Windows editor does, with a byte order mark and CRLF line endings.
	policy := fixture.WriteFile(t, filepath.Join(dir, "policy.yaml"), "\ufeff"+strings.ReplaceAll(`apiVersion: audit.k8s.io/v1
kind: Policy
rules:
- level: None
  methods: [Status, "Auth/*"]
  users: [root]
- level: None
  keyPrefixes: [/noise/]
- level: Metadata
  keyPrefixes: [/secret/]
- level: Request
  users: [ann]
`, "\n", "\r\n"))
	m := harness.Launch(t, harness.Ours, append([]string{"--audit-log-path=" + log, "--audit-policy=" + policy}, fixture.CheapBcrypt...)...)
	c := apicase.NewCaller(t, m)
	c.Guarded("role grant r rw / 0")
	c.As("ann", func() {
		for _, pair := range [][2]string{{"/noise/a", "1"}, {"/secret/a", "hidden"}, {"/a", "shown"}} {
			if _, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte(pair[0]), Value: []byte(pair[1])}); err != nil {
				t.Fatal(err)
			}
		}
		c.KV.Range(c.Ctx, &pb.RangeRequest{Key: []byte("b"), RangeEnd: []byte("c")})
		txn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{
			RequestPut: &pb.PutRequest{Key: []byte("/noise/a"), Value: []byte("x")}}}, {Request: &pb.RequestOp_RequestPut{
			RequestPut: &pb.PutRequest{Key: []byte("/secret/b"), Value: []byte("hidden")}}}}}
		if _, err := c.KV.Txn(c.Ctx, txn); err != nil {
			t.Fatal(err)
		}
	})
	auditLine(t, log, "etcdserverpb.KV/Txn", "OK")
	text, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(text, []byte("aGlkZGVu")) || bytes.Contains(text, []byte("hidden")) {
		t.Errorf("the audit log contains a value from /secret/")
	}
	var told []string
	for _, line := range bytes.Split(bytes.TrimSpace(text), []byte("\n")) {
		var a observe.AuditRecord
		if err := json.Unmarshal(line, &a); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if a.User != "ann" {
			continue
		}
		keys := ""
		for _, key := range a.Keys {
			keys += " " + key.Right + " " + key.Key + "," + key.RangeEnd
		}
		told = append(told, a.Level+" "+strings.TrimPrefix(a.Method, "etcdserverpb.KV/")+keys+" "+a.Code+" "+string(a.Request))
		if a.Took <= 0 || !strings.HasPrefix(a.RemoteAddress, "127.0.0.1:") || (a.Code == "OK") != (a.Revision > 1) {
			t.Errorf("%s", line)
		}
	}
	want := []string{
		"Metadata Put write /secret/a, OK ",
		`Request Put write /a, OK {"key":"L2E=","value":"c2hvd24="}`,
		`Request Range read b,c PermissionDenied {"key":"Yg==","range_end":"Yw=="}`,
		"Metadata Txn write /noise/a, write /secret/b, OK ",
	}
	if got := strings.Join(told, "\n"); got != strings.Join(want, "\n") {
		t.Errorf("unexpected audit log:\n%s", got)
	}
}

// TestStrictAuditRejectsUnloggedRequests makes the audit log unwritable. Requests that cannot be logged must be
// rejected, and every request that was served must be in the log once it is writable again.
func TestStrictAuditRejectsUnloggedRequests(t *testing.T) {
	harness.Parallel(t)
	dir := t.TempDir()
	// The file ends without a line break, as after a crash.
	log := fixture.WriteFile(t, filepath.Join(dir, "audit.json"), "{}")
	m := harness.Launch(t, harness.Ours, "--audit-log-path="+log, "--audit-strict",
		`--log-rotation-config-json={"maxsize":1}`)
	c := apicase.NewCaller(t, m)
	put := func() error {
		_, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte("a"), Value: bytes.Repeat([]byte("x"), 1000)})
		return err
	}
	if err := put(); err != nil {
		t.Fatal(err)
	}
	auditLine(t, log, "etcdserverpb.KV/Put", "OK")
	// Replace the log with a directory, so that writing to it fails.
	if err := os.Rename(log, log+".old"); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(log, 0o700); err != nil {
		t.Fatal(err)
	}
	good, refused := 1, ""
	for deadline := time.Now().Add(20 * time.Second); refused == "" && time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if err := put(); err != nil {
			refused = err.Error()
		} else {
			good++
		}
	}
	if !strings.Contains(refused, "code = Unavailable desc = etcdserver: the audit log takes no more lines") {
		t.Fatalf("expected a rejection because of the audit log, got %q", refused)
	}
	if !strings.Contains(m.Log(), "cannot write the audit log") {
		t.Error("the member did not log that the audit log is unwritable")
	}
	if err := os.Remove(log); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(20 * time.Second); put() != nil; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("puts are still rejected although the audit log is writable again")
		}
	}
	good++
	m.Stop()
	old, _ := os.ReadFile(log + ".old")
	now, _ := os.ReadFile(log)
	announced, told := map[int64]bool{}, 0
	for _, line := range observe.ParseAudit(t, append(old, now...)) {
		if line.Stage == "RequestReceived" {
			announced[line.ID] = true
		} else if line.Method == "etcdserverpb.KV/Put" && line.Code == "OK" && announced[line.ID] {
			told++
		}
	}
	if told != good {
		t.Errorf("%d puts, %d have both of their lines", good, told)
	}
}

// TestAuditStrictOnFullDisk checks that not even the first write is applied without its audit line.
func TestAuditStrictOnFullDisk(t *testing.T) {
	harness.Parallel(t)
	policy := fixture.WriteFile(t, filepath.Join(t.TempDir(), "policy"), "rules: [{level: None, methods: [Range, Status, MemberList]}]")
	m := harness.Launch(t, harness.Ours, "--audit-log-path=/dev/full", "--audit-strict", "--audit-policy="+policy)
	c := apicase.NewCaller(t, m)
	if _, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte("a")}); !strings.Contains(harness.Error(err), "audit log takes no more") {
		t.Errorf("the put: %v", err)
	}
	if response, err := c.KV.Range(c.Ctx, &pb.RangeRequest{Key: []byte("a")}); err != nil || response.Count != 0 {
		t.Errorf("a read that needs no audit line failed or found the rejected key: %v, %v", response, err)
	}
	httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "GET", Path: "/readyz"}, "503")
	httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "GET", Path: "/livez"}, "200")
	harness.MustStop(t, m)
	if !strings.Contains(m.Log(), "audit lines were lost") {
		t.Error("the stop does not report the missing lines")
	}
}

// TestAuditToPipeNamesAffectedObjects writes more than the rotation size to an audit log that is a pipe, and checks
// that the lines name the affected lease, the affected member and the branch that a transaction took.
func TestAuditToPipeNamesAffectedObjects(t *testing.T) {
	harness.Parallel(t)
	pipe := filepath.Join(t.TempDir(), "audit")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	received := make(chan []byte, 1)
	go func() { text, _ := os.ReadFile(pipe); received <- text }()
	m := harness.Launch(t, harness.Ours, "--audit-log-path="+pipe, `--log-rotation-config-json={"maxsize":1}`)
	c := apicase.NewCaller(t, m)
	for range 3 {
		c.Put(strings.Repeat("k", 600_000) + "=v")
	}
	_, err := c.Lease.LeaseGrant(c.Ctx, &pb.LeaseGrantRequest{ID: 0xab, TTL: 1})
	c.Must(err)
	added, err := c.Cluster.MemberAdd(c.Ctx, &pb.MemberAddRequest{
		PeerURLs: []string{fixture.LocalURL("http", harness.FreePort())}, IsLearner: true})
	c.Must(err)
	_, err = c.KV.Txn(c.Ctx, &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("a"), Result: pb.Compare_GREATER}}})
	c.Must(err)
	watch, err := c.Watcher.Watch(c.Ctx)
	c.Must(err)
	c.Must(watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: []byte("a"), StartRevision: -1}}}))
	if response, err := watch.Recv(); !response.GetCanceled() {
		t.Errorf("a watcher from a negative revision: %v, %v", response, err)
	}
	expect.Eventually(t, "the lease has expired", func() bool {
		response, err := c.Lease.LeaseLeases(c.Ctx, &pb.LeaseLeasesRequest{})
		return err == nil && len(response.Leases) == 0
	})
	harness.MustStop(t, m)
	var found []string
	for _, line := range observe.ParseAudit(t, <-received) {
		found = append(found, line.Method+" "+line.AboutLease+line.AboutMember+line.Branch)
	}
	for _, want := range []string{"etcdserverpb.Lease/LeaseGrant ab", "expiry/LeaseRevoke ab", "etcdserverpb.KV/Txn failure",
		"etcdserverpb.Watch/Watch ", fmt.Sprintf("etcdserverpb.Cluster/MemberAdd %x", added.Member.ID)} {
		if !slices.Contains(found, want) {
			t.Errorf("%q is not among %q", want, slices.Compact(found))
		}
	}
}

// TestSecretsAppearInNoOutput uses passwords, tokens and keys in every supported way, and checks that none appears in
// anything that the process writes or serves.
func TestSecretsAppearInNoOutput(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []string{"simple", "HS256"} {
		t.Run(kind, func(t *testing.T) {
			harness.Parallel(t)
			dir := t.TempDir()
			audit := filepath.Join(dir, "audit.json")
			policy := fixture.WriteFile(t, filepath.Join(dir, "policy"), "rules: [{level: Request}]")
			flags := append([]string{"--audit-log-path=" + audit, "--audit-policy=" + policy, "--log-level=debug",
				"--enable-pprof", "--metrics=extensive", "--warning-unary-request-duration=1ns"}, fixture.CheapBcrypt...)
			secrets := []string{"root!", "ann!", "n3w-pass", "wr0ng-pass", "th1rd-pass"}
			if kind != "simple" {
				options, _, _ := writeSigningKeys(t, kind)
				flags = append(flags, "--auth-token="+options)
				secrets = append(secrets, "a shared secret")
			}
			m := harness.Launch(t, harness.Ours, flags...)
			c := apicase.NewCaller(t, m)
			c.Guarded("role grant r rw / 0")
			var said strings.Builder
			login := func(name, password string) string {
				p, err := c.Auth().Authenticate(c.Ctx, &pb.AuthenticateRequest{Name: name, Password: password})
				said.WriteString(harness.Error(err) + "\n")
				if err != nil {
					return ""
				}
				return p.Token
			}
			login("ann", "wr0ng-pass")
			login("nobody", "wr0ng-pass")
			c.As("root", func() {
				for _, ask := range []func(context.Context) error{
					func(ctx context.Context) error {
						_, err := c.Auth().UserAdd(ctx, &pb.AuthUserAddRequest{Name: "new", Password: "n3w-pass"})
						return err
					},
					func(ctx context.Context) error {
						_, err := c.Auth().UserAdd(ctx, &pb.AuthUserAddRequest{Name: "new", Password: "n3w-pass"})
						return err
					},
					func(ctx context.Context) error {
						_, err := c.Auth().UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: "new", Password: "th1rd-pass"})
						return err
					},
				} {
					said.WriteString(harness.Error(ask(c.Ctx)) + "\n")
				}
			})
			token := login("new", "th1rd-pass")
			secrets = append(secrets, token, login("ann", "ann!"))
			for _, token := range []string{token, token + "x", strings.Repeat("t0ken", 1000)} {
				_, err := c.KV.Range(fixture.WithToken(c.Ctx, token), &pb.RangeRequest{Key: []byte("zz")})
				said.WriteString(harness.Error(err) + "\n")
			}
			secrets = append(secrets, "t0ken")
			post := func(path, body string) {
				request, _ := http.NewRequestWithContext(c.Ctx, http.MethodPost, m.ClientURL()+path, strings.NewReader(body))
				request.Header.Set("Authorization", token)
				p, err := http.DefaultClient.Do(request)
				if err != nil {
					t.Fatal(err)
				}
				defer p.Body.Close()
				text, _ := io.ReadAll(p.Body)
				if !strings.HasSuffix(path, "authenticate") || p.StatusCode != http.StatusOK {
					said.Write(text)
				}
			}
			post("/v3/auth/authenticate", `{"name":"new","password":"th1rd-pass"}`)
			post("/v3/auth/authenticate", `{"name":"new","password":"wr0ng-pass"}`)
			post("/v3/auth/authenticate", `{"name":"new","password":"wr0ng-pass"`)
			post("/v3/kv/range", `{"key":"enp6"}`)
			for _, path := range []string{"/metrics", "/debug/vars", "/debug/pprof/cmdline", "/debug/pprof/heap", "/debug/pprof/goroutine?debug=2", "/debug/requests"} {
				p, err := http.Get(m.ClientURL() + path)
				if err != nil {
					t.Fatal(err)
				}
				text, _ := io.ReadAll(p.Body)
				p.Body.Close()
				said.Write(text)
			}
			m.Stop()
			text, err := os.ReadFile(audit)
			if err != nil || !bytes.Contains(text, []byte("Auth/UserAdd")) {
				t.Fatalf("the audit log: %v", err)
			}
			for where, text := range map[string]string{"the log": m.Log(), "the audit log": string(text), "what clients hear": said.String()} {
				for _, secret := range secrets {
					if secret == "" {
						t.Error("no login succeeded")
					} else if i := strings.Index(text, secret); i >= 0 {
						t.Errorf("%s has %q: %s", where, secret, text[max(0, i-200):i+len(secret)])
					}
				}
			}
		})
	}
}
