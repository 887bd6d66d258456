//go:build soak

package performance

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/gorilla/websocket"

	"quorate/compat/internal/expect"
)

// jsonObject is a request to the JSON gateway. A []byte in it is encoded as base64.
type jsonObject = map[string]any

// openHTTP sends a POST with the body, or a GET if the body is nil.
func (r *trial) openHTTP(transport *http.Transport, url string, body jsonObject) (io.ReadCloser, error) {
	method, text := http.MethodGet, []byte(nil)
	if body != nil {
		method = http.MethodPost
		text, _ = json.Marshal(body) // bytes and numbers always have an encoding
	}
	request, err := http.NewRequestWithContext(r.ctx, method, url, strings.NewReader(string(text)))
	if err != nil {
		return nil, err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		response.Body.Close()
		return nil, fmt.Errorf("%s: %s", url, response.Status)
	}
	return response.Body, nil
}

// httpCalls is a step of that many requests.
func (r *trial) httpCalls(name string, transport *http.Transport, count int, url string, body func(i int) jsonObject) {
	r.calls(name, count, func(i int) error {
		response, err := r.openHTTP(transport, url, body(i))
		if err != nil {
			return err
		}
		defer response.Close()
		return errorOf(io.Copy(io.Discard, response))
	})
}

func noBody(int) jsonObject { return nil }

func jsonSteps(r *trial) {
	r.start(false)
	transport, base := &http.Transport{MaxIdleConnsPerHost: 16, MaxConnsPerHost: 16}, r.member.ClientURL()+"/v3/"
	put := func(i int) jsonObject { return jsonObject{"key": appKey(i), "value": appPut(i, 0).Value} }
	r.httpCalls("put", transport, r.size, base+"kv/put", put)
	r.httpCalls("get", transport, r.size, base+"kv/range", func(i int) jsonObject { return jsonObject{"key": appKey(i)} })
	r.httpCalls("list", transport, 10, base+"kv/range", func(int) jsonObject { return jsonObject{"key": appStart, "range_end": appEnd} })
	r.httpCalls("transaction", transport, r.size, base+"kv/txn", func(i int) jsonObject {
		return jsonObject{"compare": []jsonObject{{"key": appKey(i), "version": 1}}, "success": []jsonObject{{"request_put": put(i)}}}
	})

	// The history has the puts and the transactions.
	watch := jsonObject{"create_request": jsonObject{"key": appStart, "range_end": appEnd, "start_revision": 1}}
	readHistory := func(decode func(any) error) {
		for missing := 2 * r.size; missing > 0; {
			var message struct{ Result struct{ Events []struct{} } }
			r.must(decode(&message))
			missing -= len(message.Result.Events)
		}
	}
	r.step("watch", func() {
		response := expect.ResultOf(r.openHTTP(transport, base+"watch", watch))(r.t)
		defer response.Close()
		readHistory(json.NewDecoder(response).Decode)
	})
	r.step("watch over a WebSocket", func() {
		socket, _, err := websocket.DefaultDialer.DialContext(r.ctx, "ws://"+r.member.Endpoint()+"/v3/watch", nil)
		r.must(err)
		defer socket.Close()
		deadline, _ := r.ctx.Deadline()
		r.must(socket.SetReadDeadline(deadline))
		r.must(socket.WriteJSON(watch))
		readHistory(socket.ReadJSON)
	})
}

func tlsSteps(r *trial) {
	r.start(true)
	transport := &http.Transport{TLSClientConfig: r.tlsConfig, DisableKeepAlives: true, MaxConnsPerHost: 8}
	r.httpCalls("connect with a certificate", transport, r.size, "https://"+r.member.Endpoint()+"/version", noBody)
}

// probeSteps sends a fixed number of probes, whose cost should not depend on the number of keys.
func probeSteps(r *trial) {
	const probes = 100
	r.start(false)
	r.fill(r.size, 0)
	plain, url := &http.Transport{DisableCompression: true, MaxConnsPerHost: 1}, r.member.ClientURL()
	for _, path := range []string{"/health", "/readyz", "/metrics"} {
		r.httpCalls(path, plain, probes, url+path, noBody)
	}
	r.httpCalls("/metrics with gzip", &http.Transport{MaxConnsPerHost: 1}, probes, url+"/metrics", noBody)
	r.calls("status", probes, func(int) error { return errorOf(r.member.Status()) })
}
