package ctl

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// explorerAnswer returns the HTTP status and the body of a unary call of quorate.v1.
func explorerAnswer(t *testing.T, m *harness.Member, method, token, body string) (int, string) {
	t.Helper()
	response := observe.PostExplorer(t, m, method, token, body)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Error(err)
	}
	return response.StatusCode, string(text)
}

// The calls of quorate.v1 need a user, and pass the audit log and the rate limit.
func TestExploreIsAuthorizedAuditedAndLimited(t *testing.T) {
	harness.Parallel(t)
	dir := t.TempDir()
	log := filepath.Join(dir, "audit.json")
	limits := fixture.WriteFile(t, filepath.Join(dir, "limits.yaml"), "users:\n- {users: [ann], requestsPerSecond: 20}\n")
	m := harness.Launch(t, harness.Ours, append([]string{"--audit-log-path=" + log, "--limits=" + limits}, fixture.CheapBcrypt...)...)
	c := apicase.NewCaller(t, m)
	c.Guarded("role grant r r a/ a0")
	token := c.Login("ann", "ann!")
	// "YS8=" is a/, and "Yi8=" is b/.
	calls := map[string]string{"List": "prefix", "Usage": "prefix", "Find": "prefix", "History": "key"}
	for method, field := range calls {
		for _, try := range []struct {
			token, key string
			status     int
		}{{"", "YS8=", 400}, {token, "Yi8=", 403}, {token, "YS8=", 200}} {
			body := fmt.Sprintf(`{%q:%q}`, field, try.key)
			if status, text := explorerAnswer(t, m, strings.ToLower(method), try.token, body); status != try.status {
				t.Errorf("%s %s: %d %s, want %d", method, body, status, text, try.status)
			}
		}
	}
	observe.ViewTop(t, m, token, "").Body.Close()

	var wg sync.WaitGroup
	statuses := make([]int, 200)
	for i := range statuses {
		wg.Go(func() { statuses[i], _ = explorerAnswer(t, m, "list", token, `{"prefix":"YS8="}`) })
	}
	if wg.Wait(); !slices.Contains(statuses, http.StatusOK) || slices.Max(statuses) < http.StatusTooManyRequests {
		t.Errorf("200 requests at once, at a limit of 20 a second, have the statuses %v", statuses)
	}

	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	lines := observe.ParseAudit(t, orPanic(os.ReadFile(log)))
	isLogged := func(method, key, code string) bool {
		return slices.ContainsFunc(lines, func(line observe.AuditRecord) bool {
			return strings.HasSuffix(line.Method, "/"+method) && line.User == "ann" &&
				(key == "" || len(line.Keys) == 1 && line.Keys[0].Key == key && line.Code == code)
		})
	}
	for method := range calls {
		if !isLogged(method, "a/", "OK") || !isLogged(method, "b/", "PermissionDenied") {
			t.Errorf("the audit log lacks a call of %s", method)
		}
	}
	if !isLogged("Top", "", "") {
		t.Error("the audit log lacks the call of Top")
	}
}

// Under a memory limit, more searches than the budget holds take turns, and abandoned ones release their memory.
func TestExploreWithinMemoryBudget(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--memory-limit=256MiB")
	c := apicase.NewCaller(t, m)
	for i := range 24 {
		value := strings.Repeat("v", 300_000) + "needle"
		orPanic(c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte(fmt.Sprint("k", i%8)), Value: []byte(value)}))
	}
	// "bmVlZGxl" is needle, and "azE=" is k1.
	const find, history = `{"pattern":"bmVlZGxl","target":"VALUES"}`, `{"key":"azE="}`
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*time.Millisecond)
			defer cancel()
			request := orPanic(http.NewRequestWithContext(ctx, "POST", m.ClientURL()+"/quorate/v1/find", strings.NewReader(find)))
			if response, err := http.DefaultClient.Do(request); err == nil {
				response.Body.Close()
			}
		})
		wg.Go(func() {
			if status, text := explorerAnswer(t, m, "find", "", find); status != 200 || !strings.Contains(text, `"excerpt"`) {
				t.Errorf("find: %d %.200s", status, text)
			}
			if status, text := explorerAnswer(t, m, "history", "", history); status != 200 || !strings.Contains(text, `"next"`) {
				t.Errorf("history: %d %.200s", status, text)
			}
		})
	}
	wg.Wait()
	expect.Eventually(t, "the budget is free again", func() bool {
		used, isShown := observe.Scrape(m)["quorate_memory_budget_used_bytes"]
		return isShown && used == 0
	})
}
