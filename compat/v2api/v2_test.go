package v2api

import (
	"context"
	"math/rand"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/httpcall"
)

// v2Kinds are the two products under comparison: the last etcd with the v2 API, and Quorate.
var v2Kinds = [2]harness.Kind{harness.Real34, harness.Ours}

func v2Pair(t *testing.T) [2]*harness.Member {
	t.Helper()
	var pair [2]*harness.Member
	for i, kind := range v2Kinds {
		pair[i] = harness.Launch(t, kind, "--enable-v2")
	}
	return pair
}

var v2Left = regexp.MustCompile(`"ttl":(\d+)`)

// v2Same compares two responses, and allows the remaining TTLs to differ by the seconds that may have passed between
// them.
func v2Same(one, other string) bool {
	if one == other {
		return true
	}
	if v2Left.ReplaceAllString(one, "TTL") != v2Left.ReplaceAllString(other, "TTL") {
		return false
	}
	left := v2Left.FindAllStringSubmatch(other, -1)
	for i, found := range v2Left.FindAllStringSubmatch(one, -1) {
		a, errA := strconv.Atoi(found[1])
		b, errB := strconv.Atoi(left[i][1])
		if errA != nil || errB != nil || max(a, b)-min(a, b) > 10 {
			return false
		}
	}
	return true
}

// randomV2Call returns a random request. Listings are requested sorted, because etcd's order is otherwise random.
func randomV2Call(r *rand.Rand) httpcall.V2Call {
	keys := []string{"/a", "/b", "/d", "/d/x", "/d/y", "/d/_h", "/_h", "/d/e/f", "", "/", "/a/b", "/ä b", "//a", "/d/../a", "/d/"}
	key := keys[r.Intn(len(keys))]
	pick := func(values ...string) string { return values[r.Intn(len(values))] }
	method := pick("GET", "GET", "PUT", "PUT", "PUT", "PUT", "POST", "DELETE", "DELETE", "HEAD", "PATCH")
	form, query := url.Values{}, url.Values{}
	put := func(name, value string) {
		if r.Intn(3) == 0 || method != "PUT" && method != "POST" {
			query.Set(name, value)
		} else {
			form.Set(name, value)
		}
	}
	maybe := func(in int, name string, values ...string) {
		if r.Intn(in) == 0 {
			put(name, pick(values...))
		}
	}
	if method == "PUT" || method == "POST" {
		maybe(1, "value", "one", "two", "three", "", "<&>\u2028", "\xff")
		maybe(6, "ttl", "100", "", "abc", "-1", "0100")
		maybe(8, "refresh", "true", "false", "x")
	}
	maybe(6, "dir", "true", "true", "1", "false", "no")
	maybe(7, "recursive", "true", "T", "", "false")
	maybe(7, "prevValue", "one", "two", "")
	maybe(9, "prevIndex", "4", "7", "0", "x", "-1")
	maybe(6, "prevExist", "true", "false", "", "maybe")
	maybe(12, "quorum", "true", "false", "x")
	maybe(12, "noValueOnSuccess", "true", "false", "x")
	maybe(25, "waitIndex", "x", "3")
	maybe(25, "stream", "x", "false")
	maybe(40, "wait", "x", "false")
	if method != "GET" {
		maybe(40, "wait", "true")
	}
	if method == "GET" || method == "HEAD" {
		query.Set("sorted", "true")
	}
	path := "/v2/keys" + (&url.URL{Path: key}).EscapedPath()
	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	return httpcall.V2Call{Method: method, Path: path, Form: form.Encode()}
}

// TestV2RandomRequestsMatchEtcd sends random requests to etcd 3.4 and to Quorate. Every response must be the same, and
// so must the whole tree at regular checks.
func TestV2RandomRequestsMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	seed := int64(1)
	if harness.Full() {
		seed = harness.Seed(t)
	}
	r := rand.New(rand.NewSource(seed))
	pair := v2Pair(t)
	seen, differences := map[string]int{}, 0
	for i := range harness.Size(600, 1500) {
		c := randomV2Call(r)
		if i%50 == 49 {
			c = httpcall.V2Call{Method: "GET", Path: "/v2/keys/?recursive=true&sorted=true"}
		}
		theirs, ours := c.Answer(pair[0].ClientURL()), c.Answer(pair[1].ClientURL())
		if !v2Same(theirs, ours) {
			t.Errorf("seed %d, call %d: %s\netcd 3.4:\n%s\nquorate:\n%s", seed, i, c, theirs, ours)
			// Stop after ten differences, because the first one causes more.
			if differences++; differences == 10 {
				t.FailNow()
			}
		}
		seen[strings.SplitN(theirs, "\n", 2)[0]]++
	}
	t.Logf("evidence: codes seen: %v", seen)
	for _, code := range []string{"200", "201", "301", "400", "403", "404", "405", "412"} {
		if seen[code] == 0 {
			t.Errorf("no answer had code %s", code)
		}
	}
}

// v2Events reads the lines of a watch until it ends or n lines have arrived.
func v2Events(ctx context.Context, base, path string, n int) ([]string, error) {
	request, err := http.NewRequestWithContext(ctx, "GET", base+path, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var lines []string
	for read := ""; len(lines) < n; {
		piece := make([]byte, 4096)
		length, err := response.Body.Read(piece)
		read += string(piece[:length])
		for line, rest, found := strings.Cut(read, "\n"); found; line, rest, found = strings.Cut(rest, "\n") {
			lines, read = append(lines, httpcall.V2Mask(line)), rest
		}
		if err != nil {
			break
		}
	}
	return lines[:min(n, len(lines))], nil
}
