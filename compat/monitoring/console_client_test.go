package monitoring

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// A webConsole sends requests to a console as its page does.
type webConsole struct {
	t       *testing.T
	base    string // ends with a slash
	session string
	client  *http.Client
	// The terminal of `quorate console`. A member's console has none.
	stdin  io.Writer
	stdout *bufio.Reader
}

// A consoleReply is a response with its whole body, or with the first line of a stream.
type consoleReply struct {
	status int
	header http.Header
	body   string
}

func consoleClient(t *testing.T, config *tls.Config) *http.Client {
	transport := &http.Transport{TLSClientConfig: config, DisableCompression: true, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: time.Minute,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// memberConsole returns the console of the member at url.
func memberConsole(t *testing.T, url string, config *tls.Config) *webConsole {
	return &webConsole{t: t, base: url + "/console/", session: "none", client: consoleClient(t, config)}
}

func consoleCommand(ctx context.Context, t *testing.T, flags ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, fixture.OwnTools(t).Ours, append([]string{"console"}, flags...)...)
	cmd.Env = harness.CleanEnv()
	return cmd
}

// spawnConsole starts `quorate console`, which runs until the test ends.
func spawnConsole(t *testing.T, flags ...string) *webConsole {
	t.Helper()
	cmd := consoleCommand(t.Context(), t, append(flags, "--dial-timeout=20s", "--command-timeout=20s")...)
	cmd.Stderr = t.Output()
	stdin, _ := cmd.StdinPipe()
	stdout, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	return &webConsole{t: t, client: consoleClient(t, nil), stdin: stdin, stdout: bufio.NewReader(stdout)}
}

// localConsole starts `quorate console` and opens a session.
func localConsole(t *testing.T, flags ...string) *webConsole {
	t.Helper()
	c := spawnConsole(t, flags...)
	c.session = c.post("session", c.nextSecret()).expect(t, 200).field(t, "token")
	return c
}

// nextSecret reads a link from the terminal, and returns the request that uses its secret.
func (c *webConsole) nextSecret() string {
	c.t.Helper()
	line, err := c.stdout.ReadString('\n')
	base, secret, isLink := strings.Cut(strings.TrimSpace(line), "#secret=")
	if !isLink {
		c.t.Fatalf("expected a link, got %q: %v", line, err)
	}
	c.base = base
	return `{"secret":"` + secret + `"}`
}

// open sends a request. Each of headers has the form "Name: value", and an empty value removes the header.
func (c *webConsole) open(method, path, body string, headers ...string) *http.Response {
	c.t.Helper()
	request, err := http.NewRequest(method, c.base+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	if method == "POST" {
		headers = append([]string{"Content-Type: application/json", "X-Console-Session: " + c.session}, headers...)
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		if request.Header.Set(name, value); value == "" {
			request.Header.Del(name)
		}
	}
	request.Host = request.Header.Get("Host")
	response, err := c.client.Do(request)
	if err != nil {
		c.t.Fatal(err)
	}
	return response
}

func (c *webConsole) send(method, path, body string, headers ...string) consoleReply {
	c.t.Helper()
	response := c.open(method, path, body, headers...)
	defer response.Body.Close()
	reader := bufio.NewReader(response.Body)
	text, _ := reader.ReadString('\n')
	if method != "POST" {
		rest, _ := io.ReadAll(reader)
		text += string(rest)
	}
	return consoleReply{response.StatusCode, response.Header, text}
}

func (c *webConsole) post(path, body string, headers ...string) consoleReply {
	c.t.Helper()
	return c.send("POST", path, body, headers...)
}

// expect checks the status, and that the body contains each of parts.
func (r consoleReply) expect(t *testing.T, status int, parts ...string) consoleReply {
	t.Helper()
	if r.status != status {
		t.Fatalf("expected the status %d, got %d: %.600s", status, r.status, r.body)
	}
	for _, part := range parts {
		if !strings.Contains(r.body, part) {
			t.Fatalf("expected %s in %.2000s", part, r.body)
		}
	}
	return r
}

// field returns a text field of the JSON body.
func (r consoleReply) field(t *testing.T, name string) string {
	t.Helper()
	var fields map[string]any
	err := json.Unmarshal([]byte(r.body), &fields)
	text, isText := fields[name].(string)
	if !isText {
		t.Fatalf("no %s in %s: %v", name, r.body, err)
	}
	return text
}

// consoleModes runs a test on a member's own console and on `quorate console`.
func consoleModes(t *testing.T, isReadOnly bool, test func(*testing.T, *harness.Member, *webConsole)) {
	harness.Parallel(t)
	value := map[bool]string{true: "=true", false: "=false"}[isReadOnly]
	t.Run("member", func(t *testing.T) {
		harness.Parallel(t)
		m := harness.Launch(t, harness.Ours, "--enable-console", "--enable-grpc-gateway=false", "--console-read-only"+value)
		test(t, m, memberConsole(t, m.ClientURL(), nil))
	})
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		t.Run("local on "+kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			m := harness.Launch(t, kind)
			test(t, m, localConsole(t, "--endpoints="+m.Endpoint(), "--read-only"+value))
		})
	}
}
