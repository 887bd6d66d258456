package httpcall

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
)

// V2Call is one request of the v2 API.
type V2Call struct {
	Method, Path, Form string
	Header             http.Header
}

func (c V2Call) String() string { return fmt.Sprintf("%s %s -d %q", c.Method, c.Path, c.Form) }

// v2Client follows no redirects, like curl.
var v2Client = &http.Client{
	Timeout:       20 * time.Second,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func (c V2Call) Send(base string) (*http.Response, error) {
	request, err := http.NewRequest(c.Method, base+c.Path, strings.NewReader(c.Form))
	if err != nil {
		return nil, err
	}
	if c.Form != "" {
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	for name, values := range c.Header {
		request.Header[name] = values
	}
	return v2Client.Do(request)
}

// v2Headers lists the response headers that are compared.
var v2Headers = []string{"Content-Type", "Location", "Allow", "X-Etcd-Index", "Content-Length",
	"Access-Control-Allow-Origin", "Access-Control-Allow-Methods", "Access-Control-Allow-Headers"}

var (
	v2Time = regexp.MustCompile(`"\d{4}-\d\d-\d\dT[0-9:.]+Z"`)
	// IDs are random, and are printed without leading zeros.
	v2ID   = regexp.MustCompile(`\b[0-9a-f]{10,16}\b`)
	v2Port = regexp.MustCompile(`127\.0\.0\.1:\d+`)
)

func V2Mask(text string) string {
	return v2Port.ReplaceAllString(v2ID.ReplaceAllString(v2Time.ReplaceAllString(text, "TIME"), "ID"), "HOST")
}

// Answer sends the request and describes the response, with times and IDs masked.
func (c V2Call) Answer(base string) string {
	response, err := c.Send(base)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	text := fmt.Sprintf("%d", response.StatusCode)
	for _, name := range v2Headers {
		// Skip Content-Length if the body may contain timestamps or addresses, whose length varies.
		if value := response.Header.Get(name); value != "" &&
			(name != "Content-Length" || c.Method != "HEAD" && !v2Time.Match(body) && !strings.Contains(string(body), "127.0.0.1")) {
			text += fmt.Sprintf("\n%s: %s", name, value)
		}
	}
	for _, name := range []string{"X-Etcd-Cluster-Id", "X-Raft-Index", "X-Raft-Term"} {
		if response.Header.Get(name) != "" {
			text += "\n" + name
		}
	}
	return V2Mask(fmt.Sprintf("%s\n%s%v", text, body, err))
}

// These tests cover the entry points other than gRPC, which must not grant more access than gRPC does.

func ExpectStatus(t *testing.T, base string, call V2Call, status string) {
	t.Helper()
	if got := call.Answer(base); !strings.HasPrefix(got, status) {
		t.Errorf("%s %s: expected %s, got %.300s", call.Method, call.Path, status, got)
	}
}

func SendV2(m *harness.Member, call V2Call) (int, error) {
	response, err := call.Send(m.ClientURL())
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return response.StatusCode, err
}
