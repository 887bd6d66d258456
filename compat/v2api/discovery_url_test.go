package v2api

import (
	"bytes"
	"crypto/sha1"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// v2Servers lists the implementations that act as the v2 discovery service.
var v2Servers = []harness.Kind{harness.Real34, harness.Ours}

// launchV2 starts a server with etcd's v2 API.
func launchV2(t *testing.T, kind harness.Kind) *harness.Member {
	t.Helper()
	return harness.Launch(t, kind, "--enable-v2")
}

// v2Ask sends a form to the URL of a v2 key, and returns the response body.
func v2Ask(t *testing.T, method, url string, form url.Values) string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(form.Encode()))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

// resetToken resets a discovery directory so that it contains exactly these keys.
func resetToken(t *testing.T, url string, keys map[string]string) {
	t.Helper()
	v2Ask(t, http.MethodDelete, url+"?recursive=true", nil)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if said := v2Ask(t, http.MethodPut, url+"/"+key, formOf(keys[key])); !strings.Contains(said, `"set"`) {
			t.Fatalf("%s/%s: %s", url, key, said)
		}
	}
}

func formOf(value string) url.Values { return url.Values{"value": {value}} }

// byURL configures a member to find the other members through a discovery URL.
func byURL(m *harness.Member, url string, more ...string) {
	m.Bare, m.Flags = true, append([]string{
		"--name=" + m.Name, "--data-dir=" + m.Dir,
		"--listen-client-urls=" + m.ClientURL(), "--advertise-client-urls=" + m.ClientURL(),
		"--listen-peer-urls=" + m.PeerURL(), "--initial-advertise-peer-urls=" + m.AdvertisedPeerURL(),
		"--logger=zap", "--log-outputs=stderr", "--discovery=" + url, "--discovery-fallback=exit",
	}, more...)
}

// clusterByURL starts a discovery service of this kind, and returns three Quorate members that use it, and their
// discovery URL.
func clusterByURL(t *testing.T, kind harness.Kind) (*harness.Cluster, string) {
	t.Helper()
	service := launchV2(t, kind)
	token := service.ClientURL() + "/v2/keys/discovery/token"
	resetToken(t, token, map[string]string{"_config/size": "3"})
	c := harness.NewCluster(t, false, slices.Repeat([]harness.Kind{harness.Ours}, 3))
	for _, m := range c.Members {
		byURL(m, token)
	}
	return c, token
}

// memberIDOf computes the ID of a founding member with one peer URL. The ID is also its key in the discovery directory.
func memberIDOf(peerURL, token string) string {
	digest := sha1.Sum([]byte(peerURL + token))
	return fmt.Sprintf("%x", binary.BigEndian.Uint64(digest[:]))
}

// idsOf formats the cluster ID and each member's name and ID.
func idsOf(t *testing.T, m *harness.Member) string {
	t.Helper()
	client := m.Client()
	defer client.Close()
	list, err := client.MemberList(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	lines := []string{fmt.Sprintf("cluster %x", list.Header.ClusterId)}
	for _, member := range list.Members {
		lines = append(lines, fmt.Sprintf("%s %x %v", member.Name, member.ID, member.PeerURLs))
	}
	slices.Sort(lines)
	return expect.JoinLines(lines)
}

// TestDiscoveryURLBootstrapMatchesEtcd forms an etcd 3.4 cluster and a Quorate cluster with the same ports and
// discovery URL. Their IDs and their requests to the discovery service must be equal.
func TestDiscoveryURLBootstrapMatchesEtcd(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range v2Servers {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			service := launchV2(t, kind)
			record := recordV2(t, service.ClientURL())
			token := record.url + "/v2/keys/discovery/token"
			for _, size := range []int{1, 3} {
				c := harness.NewCluster(t, false, slices.Repeat([]harness.Kind{harness.Real34}, size))
				var ids, asked [2]string
				for i, founder := range []harness.Kind{harness.Real34, harness.Ours} {
					resetToken(t, token, map[string]string{"_config/size": fmt.Sprint(size)})
					record.forget()
					for _, m := range c.Members {
						m.Kind = founder
						byURL(m, token)
						if err := os.RemoveAll(m.Dir); err != nil {
							t.Fatal(err)
						}
						// Start each member after the previous member has registered, so that the order is fixed.
						if err := m.Spawn(); err != nil {
							t.Fatal(err)
						}
						record.waitFor(t, "PUT", m.PeerURL())
					}
					for _, m := range c.Members {
						if err := m.WaitReady(harness.StartTimeout); err != nil {
							t.Fatalf("%v\n%s", err, m.LogTail(5))
						}
					}
					if founder == harness.Ours {
						clusters.Check(t, c)
					}
					ids[i], asked[i] = idsOf(t, c.Members[0]), record.said(size == 1)
					for _, m := range c.Members {
						m.Kill()
					}
				}
				if ids[0] != ids[1] {
					t.Errorf("the IDs differ\n%s", expect.SideBySide(ids[0], ids[1]))
				}
				if asked[0] != asked[1] {
					t.Errorf("the requests to the discovery service differ\n%s", expect.SideBySide(asked[0], asked[1]))
				}
				t.Log(ids[0] + "\n" + asked[0])
			}
		})
	}
}

// recorder is a reverse proxy that records the requests to a server.
type recorder struct {
	url string

	mu    sync.Mutex
	lines []string
}

func recordV2(t *testing.T, server string) *recorder {
	t.Helper()
	to, err := url.Parse(server)
	if err != nil {
		t.Fatal(err)
	}
	r := &recorder{}
	pass := httputil.NewSingleHostReverseProxy(to)
	pass.FlushInterval = -1
	pass.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		request.Body = io.NopCloser(bytes.NewReader(body))
		form, _ := url.QueryUnescape(string(body))
		line := strings.TrimSpace(fmt.Sprint(request.Method, " ", request.RequestURI, " ", request.Header.Get("Content-Type"), " ", form))
		r.mu.Lock()
		r.lines = append(r.lines, line)
		r.mu.Unlock()
		pass.ServeHTTP(w, request)
	}))
	t.Cleanup(front.Close)
	t.Cleanup(front.CloseClientConnections)
	r.url = front.URL
	return r
}

func (r *recorder) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = nil
}

var waitIndex = regexp.MustCompile(`waitIndex=\d+`)

// said returns the recorded requests with their waitIndex masked, because it differs between runs. If inOrder is false,
// the requests are sorted and deduplicated, because their order and number vary with several members.
func (r *recorder) said(inOrder bool) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	lines := slices.Clone(r.lines)
	for i := range lines {
		lines[i] = waitIndex.ReplaceAllString(lines[i], "waitIndex=N")
	}
	if !inOrder {
		slices.Sort(lines)
		lines = slices.Compact(lines)
	}
	return expect.JoinLines(lines)
}

func (r *recorder) waitFor(t *testing.T, parts ...string) {
	t.Helper()
	for deadline := time.Now().Add(harness.StartTimeout); ; time.Sleep(5 * time.Millisecond) {
		r.mu.Lock()
		isThere := slices.ContainsFunc(r.lines, func(line string) bool {
			return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
		})
		r.mu.Unlock()
		if isThere {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the discovery service received no request for %q\n%s", parts, r.said(true))
		}
	}
}

// discoveryLines returns the log lines from the start of discovery on, without etcd's lines about its database. The
// error of the final "discovery failed" line is returned separately.
func discoveryLines(m *harness.Member) (lines, last string) {
	var told []string
	isBegun := false
	for _, line := range expect.SplitLines(m.LastLog()) {
		var entry map[string]any
		if json.Unmarshal([]byte(line), &entry) != nil {
			continue
		}
		msg := fmt.Sprint(entry["msg"])
		switch {
		case msg == "starting an etcd server":
			isBegun = true
			continue
		case !isBegun, msg == "opened backend db", msg == "closing etcd server", msg == "closed etcd server":
			continue
		case msg == "discovery failed":
			last = fmt.Sprint(entry["error"])
			continue
		}
		for _, key := range []string{"ts", "caller", "stacktrace"} {
			delete(entry, key)
		}
		text, _ := json.Marshal(entry)
		told = append(told, regexp.MustCompile(`\) \[\d+\]`).ReplaceAllString(string(text), ") [N]"))
	}
	return expect.JoinLines(told), last
}

// TestDiscoveryURLErrors compares the logs of starts that fail during URL discovery. Quorate's final line must also
// name the URL and a remedy.
func TestDiscoveryURLErrors(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range v2Servers {
		service := launchV2(t, kind)
		odd := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.URL.Path, "empty") {
				return
			}
			http.Error(w, "<html>", http.StatusNotFound)
		}))
		t.Cleanup(odd.Close)
		tokens := service.ClientURL() + "/v2/keys/discovery/"
		v2Ask(t, http.MethodPut, tokens+"other", formOf("")) // creates the parent directory for all cases
		for name, one := range map[string]struct {
			keys   map[string]string
			url    string
			advice string
		}{
			"no-size":       {advice: "curl -X PUT " + tokens + "no-size/_config/size -d value=3"},
			"size-a-word":   {keys: map[string]string{"_config/size": "three"}, advice: `"three"`},
			"size-negative": {keys: map[string]string{"_config/size": "-1"}, advice: `"-1"`},
			"full": {keys: map[string]string{"_config/size": "1", "1": "other=http://127.0.0.1:1"},
				advice: "--discovery-fallback=proxy"},
			"other-url-bad":  {keys: map[string]string{"_config/size": "2", "1": "other=nonsense"}, advice: "invalid member entry"},
			"duplicate-name": {keys: map[string]string{"_config/size": "2", "1": "m1=http://127.0.0.1:1"}, advice: "--name"},
			"duplicate-id":   {keys: map[string]string{"_config/size": "3", "OWN": "old=http://127.0.0.1:1"}, advice: "data directory"},
			"not-etcd":       {url: odd.URL + "/token", advice: "check the URL"},
			"empty-answer":   {url: odd.URL + "/empty", advice: odd.URL},
			"no-path":        {url: service.ClientURL(), advice: "check the URL"},
			"no-host":        {url: "http://[::1", advice: "invalid discovery URL"},
			"no-scheme":      {url: service.Endpoint() + "/v2/keys/a", advice: "invalid discovery URL"},
		} {
			t.Run(kind.String()+" "+name, func(t *testing.T) {
				harness.Parallel(t)
				token := one.url
				if token == "" {
					token = tokens + name
				}
				real := harness.NewMember(harness.Real34, t.TempDir())
				ours := real.Clone(harness.Ours, real.Dir)
				var out, ends [2]string
				for i, m := range []*harness.Member{real, ours} {
					t.Cleanup(m.Kill)
					if one.url == "" {
						keys := maps.Clone(one.keys)
						if value, ok := keys["OWN"]; ok {
							delete(keys, "OWN")
							keys[memberIDOf(m.PeerURL(), token)] = value
						}
						resetToken(t, token, keys)
					}
					if err := os.RemoveAll(m.Dir); err != nil {
						t.Fatal(err)
					}
					byURL(m, token)
					if err := m.Spawn(); err != nil {
						t.Fatal(err)
					}
					select {
					case <-m.Exited():
					case <-time.After(harness.StartTimeout):
						t.Fatalf("%s is still running, but should have exited\n%s", m.Kind, m.LogTail(5))
					}
					out[i], ends[i] = discoveryLines(m)
					out[i] += "\n" + m.ExitText()
				}
				if out[0] != out[1] {
					t.Error(expect.SideBySide(out[0], out[1]))
				}
				if !strings.Contains(ends[1], token) || !strings.Contains(ends[1], one.advice) {
					t.Errorf("the last line does not say %q of %s: %s", one.advice, token, ends[1])
				}
				if _, err := os.Stat(ours.Dir + "/member/wal"); err == nil {
					t.Error("the failed start created a WAL")
				}
				t.Log(out[0] + "\n" + ends[1])
			})
		}
	}
}

// TestDiscoveryURLInterrupted stops a member that is waiting for the others. After a restart it must continue, whether
// or not the others have started without it. If it later loses its data directory, it must be rejected.
func TestDiscoveryURLInterrupted(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range v2Servers {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			c, _ := clusterByURL(t, kind)
			first := c.Members[0]
			waits := "found peers from discovery server; waiting for more"
			for range 2 {
				if err := first.Spawn(); err != nil {
					t.Fatal(err)
				}
				fixture.WaitForMessage(t, first, waits)
				first.Kill()
			}
			c.Start(c.Members[1:]...)
			c.Start(first)
			clusters.Check(t, c)
			first.Kill()
			if err := os.RemoveAll(first.Dir); err != nil {
				t.Fatal(err)
			}
			if said := fixture.StartError(t, first); !strings.Contains(said, "has already been bootstrapped") {
				t.Error(said)
			}
		})
	}
}

// TestDiscoveryURLRetries reaches the discovery service through an HTTP proxy. The service starts late, and goes down
// while a member is waiting for another member.
func TestDiscoveryURLRetries(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range v2Servers {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			service := launchV2(t, kind)
			token := service.ClientURL() + "/v2/keys/discovery/token"
			resetToken(t, token, map[string]string{"_config/size": "2"})
			service.Kill()
			record := recordV2(t, service.ClientURL())
			c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Ours})
			first, second := c.Members[0], c.Members[1]
			byURL(first, token, "--discovery-proxy="+strings.TrimPrefix(record.url, "http://"))
			byURL(second, token)
			if err := first.Spawn(); err != nil {
				t.Fatal(err)
			}
			fixture.WaitForMessage(t, first, "retry connecting to discovery service")
			if line := fixture.LogEntry(t, first, "retry connecting to discovery service"); line["backoff"] != "2s" {
				t.Errorf("%v", line)
			}
			harness.MustStart(t, service)
			fixture.WaitForMessage(t, first, "found peers from discovery server; waiting for more")
			service.Kill()
			fixture.WaitForMessage(t, first, "lost the connection to the discovery server")
			harness.MustStart(t, service)
			if err := second.Spawn(); err != nil {
				t.Fatal(err)
			}
			for _, m := range c.Members {
				if err := m.WaitReady(harness.StartTimeout); err != nil {
					t.Fatalf("%v\n%s", err, m.LogTail(5))
				}
			}
			if !strings.Contains(record.said(true), "GET "+token+"/_config/size") {
				t.Errorf("the proxy did not receive the absolute URL\n%s", record.said(true))
			}
			clusters.Check(t, c)
		})
	}
}

// TestDiscoveryURLLostAnswer drops the response to a successful registration.
func TestDiscoveryURLLostAnswer(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range v2Servers {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			service := launchV2(t, kind)
			to, err := url.Parse(service.ClientURL())
			if err != nil {
				t.Fatal(err)
			}
			pass := httputil.NewSingleHostReverseProxy(to)
			var lost atomic.Bool
			front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPut && !lost.Swap(true) {
					pass.ServeHTTP(httptest.NewRecorder(), r)
					panic(http.ErrAbortHandler)
				}
				pass.ServeHTTP(w, r)
			}))
			t.Cleanup(front.Close)
			resetToken(t, service.ClientURL()+"/v2/keys/token", map[string]string{"_config/size": "1"})
			c := harness.NewCluster(t, false, []harness.Kind{harness.Ours})
			byURL(c.Members[0], front.URL+"/v2/keys/token")
			c.Start(c.Members...)
			clusters.Check(t, c)
			if !lost.Load() {
				t.Error("no answer was lost")
			}
			fixture.LogEntry(t, c.Members[0], "lost the connection to the discovery server")
		})
	}
}

// TestDiscoveryURLFollowsRedirect uses an HTTPS discovery URL that redirects members to the real service.
func TestDiscoveryURLFollowsRedirect(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range v2Servers {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			service := launchV2(t, kind)
			s := testcert.NewDir(t)
			pair, err := tls.LoadX509KeyPair(s.Path("good.pem"), s.Path("good-key.pem"))
			if err != nil {
				t.Fatal(err)
			}
			var asked atomic.Int32
			front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				asked.Add(1)
				http.Redirect(w, r, service.ClientURL()+"/v2/keys"+r.RequestURI, http.StatusTemporaryRedirect)
			}))
			front.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
			front.StartTLS()
			t.Cleanup(front.Close)
			m := harness.NewMember(harness.Real34, t.TempDir())
			t.Cleanup(func() { harness.Cleanup(t, m) })
			m.Env = []string{"SSL_CERT_FILE=" + s.Path("ca.pem")}
			byURL(m, front.URL+"/token")
			var ids [2]string
			for i, founder := range []harness.Kind{harness.Real34, harness.Ours} {
				resetToken(t, service.ClientURL()+"/v2/keys/token", map[string]string{"_config/size": "1"})
				asked.Store(0)
				m.Kind = founder
				if err := m.Start(); err != nil {
					t.Fatal(err)
				}
				ids[i] = fmt.Sprint(asked.Load(), " ", idsOf(t, m))
				m.Kill()
				if err := os.RemoveAll(m.Dir); err != nil {
					t.Fatal(err)
				}
			}
			if ids[0] != ids[1] {
				t.Error(expect.SideBySide(ids[0], ids[1]))
			}
		})
	}
}

// TestDiscoveryURLCreation creates a discovery URL in the same way as the public discovery service did.
func TestDiscoveryURLCreation(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-v2")
	get := func(address string) string {
		response, err := http.Get(address)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		return strconv.Itoa(response.StatusCode) + " " + string(body)
	}
	for query, size := range map[string]string{"?size=5": "5", "": "3"} {
		address, found := strings.CutPrefix(get(m.ClientURL()+"/new"+query), "200 ")
		if !found || !strings.HasPrefix(address, m.ClientURL()+"/v2/keys/discovery/") {
			t.Fatalf("%q", address)
		}
		if told := get(address + "/_config/size"); !strings.Contains(told, `"value":"`+size+`"`) {
			t.Error(told)
		}
	}
	for _, size := range []string{"0", "x", "-1"} {
		if told := get(m.ClientURL() + "/new?size=" + size); !strings.HasPrefix(told, "400 size must be a number from 1") {
			t.Errorf("%s: %s", size, told)
		}
	}
}
