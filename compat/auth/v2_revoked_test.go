package auth

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/httpcall"
)

const (
	v2Ann      = `{"user":"ann","password":"pw","roles":["root"]}`
	v2AnnLogin = "Basic YW5uOnB3"
)

// withV2Admin starts a member with the v2 administrator ann. The returned function sends a request of root.
func withV2Admin(t *testing.T) (*harness.Member, func(method, path, body string)) {
	m := harness.Launch(t, harness.Ours, "--enable-v2", "--bcrypt-cost=4")
	asRoot := func(method, path, body string) {
		root := http.Header{"Authorization": {"Basic cm9vdDpwdw=="}}
		httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: method, Path: path, Form: body, Header: root}, "20")
	}
	asRoot("PUT", "/v2/auth/users/root", `{"user":"root","password":"pw"}`)
	asRoot("PUT", "/v2/auth/users/ann", v2Ann)
	asRoot("PUT", "/v2/auth/enable", "")
	return m, asRoot
}

// TestV2WatchEndsWithItsPassword also checks that another change of the user does not end the watch.
func TestV2WatchEndsWithItsPassword(t *testing.T) {
	harness.Parallel(t)
	for _, isReplaced := range []bool{false, true} {
		m, asRoot := withV2Admin(t)
		watch := httpcall.V2Call{Method: "GET", Path: "/v2/keys/k?wait=true&stream=true", Header: http.Header{"Authorization": {v2AnnLogin}}}
		response := expect.ResultOf(watch.Send(m.ClientURL()))(t)
		defer response.Body.Close()
		events := bufio.NewReader(response.Body)
		asRoot("PUT", "/v2/auth/users/ann", `{"user":"ann","grant":["guest"]}`)
		asRoot("PUT", "/v2/keys/k", "value=permitted")
		if event, err := events.ReadString('\n'); !strings.Contains(event, "permitted") {
			t.Fatalf("after a new role, the watch received %q, %v", event, err)
		}
		if isReplaced {
			asRoot("DELETE", "/v2/auth/users/ann", "")
			asRoot("PUT", "/v2/auth/users/ann", v2Ann)
		} else {
			asRoot("PUT", "/v2/auth/users/ann", `{"user":"ann","password":"new"}`)
		}
		asRoot("PUT", "/v2/keys/k", "value=secret")
		if event, _ := events.ReadString('\n'); event != "" {
			t.Errorf("the watch received %q; the user was replaced: %t", event, isReplaced)
		}
	}
}

// TestV2EmptyPasswordIsNoPassword stores a zero byte, whose hash is that of the empty password.
func TestV2EmptyPasswordIsNoPassword(t *testing.T) {
	harness.Parallel(t)
	m, asRoot := withV2Admin(t)
	asRoot("PUT", "/v2/auth/users/ann", `{"user":"ann","password":"\u0000"}`)
	login := http.Header{"Authorization": {"Basic YW5uOg=="}}
	httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "GET", Path: "/v2/auth/users", Header: login}, "401")
}

// TestV2ChangeIsCheckedAfterItsBody deletes an administrator whose request was admitted, but whose body is still to come.
func TestV2ChangeIsCheckedAfterItsBody(t *testing.T) {
	harness.Parallel(t)
	m, asRoot := withV2Admin(t)
	conn := expect.ResultOf(net.Dial("tcp", strings.TrimPrefix(m.ClientURL(), "http://")))(t)
	defer conn.Close()
	responses := bufio.NewReader(conn)
	send := func(text string, want int) {
		expect.ResultOf(conn.Write([]byte(text)))(t)
		if response := expect.ResultOf(http.ReadResponse(responses, nil))(t); response.StatusCode != want {
			t.Fatalf("got %s, want %d", response.Status, want)
		}
	}
	const head = "PUT /v2/auth/users/ann HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\n"
	send(fmt.Sprintf("%sAuthorization: %s\r\nContent-Length: %d\r\n\r\n", head, v2AnnLogin, len(v2Ann)), http.StatusContinue)
	asRoot("DELETE", "/v2/auth/users/ann", "")
	send(v2Ann, http.StatusUnauthorized)
}
