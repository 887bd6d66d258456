package auth

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
)

// entryPoints makes the cells of TestPipelineChecksEveryEntryPoint. A proxy does not pass on its client's certificate.
var entryPoints = map[string]func(*testbed) []cell{
	"gRPC":               func(f *testbed) []cell { return f.grpcCells(f.member.Endpoint(), true) },
	"JSON over HTTP/1.1": func(f *testbed) []cell { return f.v3Cells(f.overJSON(f.member.ClientURL(), 1), true) },
	"JSON over HTTP/2":   func(f *testbed) []cell { return f.v3Cells(f.overJSON(f.member.ClientURL(), 2), true) },
	"console":            func(f *testbed) []cell { return f.v3Cells(f.overConsole(), true) },
	"websocket":          func(f *testbed) []cell { return f.v3Cells(f.overWebsocket, true) },
	"v2":                 func(f *testbed) []cell { return f.v2Cells(f.member.ClientURL(), true) },
	"peer port":          (*testbed).peerCells,
	"gRPC proxy": func(f *testbed) []cell {
		p := fixture.StartProxy(f.t, fixture.ServerBinaries(f.t)[1], []string{f.member.Endpoint()})
		f.isProbed = true
		// The proxy answers MemberList itself, as the only member.
		return slices.DeleteFunc(f.grpcCells(p.Address, false), func(c cell) bool {
			return strings.HasSuffix(c.method, "/MemberList")
		})
	},
	"HTTP proxy": func(f *testbed) []cell {
		p := fixture.StartHTTPProxy(f.t, harness.Ours, "--initial-cluster=m="+f.member.PeerURL())
		return append(f.v3Cells(f.overJSON(p.ClientURL(), 1), false), f.v2Cells(p.ClientURL(), false)...)
	},
}

// A carrier returns one function for each route that leads to a method.
type carrier func(principal, protoreflect.MethodDescriptor, proto.Message) []func() string

func (f *testbed) grpcCells(address string, withCertificate bool) []cell {
	f.isGRPC = true
	return f.v3Cells(f.overGRPC(address), withCertificate)
}

func (f *testbed) v3Cells(carry carrier, withCertificate bool) (cells []cell) {
	// Each request, if permitted, is either harmless or fails for a reason other than permissions.
	const noLease = 1
	requests := map[string]proto.Message{
		"Authenticate": &pb.AuthenticateRequest{Name: "bob", Password: "bob!"},
		"UserAdd":      &pb.AuthUserAddRequest{Name: "bob"},
		"MemberAdd":    &pb.MemberAddRequest{PeerURLs: []string{f.member.PeerURL()}},
		"MemberUpdate": &pb.MemberUpdateRequest{PeerURLs: []string{f.member.PeerURL()}},
		"UserGet":      &pb.AuthUserGetRequest{Name: "x"},
		"Txn": &pb.TxnRequest{Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a")}}}}},
		"Lock":     &lockpb.LockRequest{Name: []byte("a"), Lease: noLease},
		"Campaign": &electionpb.CampaignRequest{Name: []byte("a"), Lease: noLease},
		"Leader":   &electionpb.LeaderRequest{Name: []byte("a")},
		"Observe":  &electionpb.LeaderRequest{Name: []byte("a")},
	}
	eachMethod(f.t, func(name string, method protoreflect.MethodDescriptor, request proto.Message) {
		if needs[name] == 0 {
			f.t.Errorf("%s is missing from the table of needs", name)
		}
		if own, ok := requests[name]; ok {
			request = own
		}
		for _, p := range principals {
			if p.byCertificate && !withCertificate {
				continue
			}
			for _, send := range carry(p, method, request) {
				c := cell{title: name + ", " + p.kind, send: send, user: p.user, account: p.user,
					method: string(method.Parent().FullName()) + "/" + string(method.Name()), refusal: p.refusal(needs[name])}
				// Over gRPC, a certificate without a name gets etcd's error for keys. Of the lease requests, Quorate allows only renewals.
				if f.isGRPC && p.byCertificate && p.user == "" {
					if needs[name] == needsKey {
						c.refusal = denied
					} else if needs[name] == needsUser && (f.member.Kind == harness.Real || !strings.HasPrefix(name, "Lease") || name == "LeaseKeepAlive") {
						c.refusal = ""
					}
				}
				c.outcome = v3Outcome(name, c.refusal)
				c.isFree = name == "LeaseKeepAlive" || method.Parent().Name() == "Health"
				c.disablesUsers = name == "AuthDisable" && c.refusal == ""
				if name == "Authenticate" {
					c.account = "bob"
				}
				cells = append(cells, c)
			}
		}
	})
	return cells
}

func (f *testbed) overGRPC(address string) carrier {
	dial := func(address string, security credentials.TransportCredentials) *grpc.ClientConn {
		conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(security))
		f.certs.Must(err)
		f.t.Cleanup(func() { conn.Close() })
		return conn
	}
	plain, secure := dial(address, insecure.NewCredentials()), map[string]*grpc.ClientConn{}
	for _, name := range commonNames {
		secure[name] = dial(fixture.LocalAddress(f.secure), credentials.NewTLS(f.tls(name)))
	}
	return func(p principal, method protoreflect.MethodDescriptor, request proto.Message) []func() string {
		return []func() string{func() string {
			c := &apicase.C{Ctx: f.t.Context(), Conn: plain}
			if p.byCertificate {
				c.Conn = secure[p.commonName()]
			} else if token := f.token(p); token != "" {
				c.Ctx = fixture.WithToken(c.Ctx, token)
			}
			return grpcOutcome(c.Ask(method, request))
		}}
	}
}

func (f *testbed) tls(commonName string) *tls.Config { return f.certs.Config("cn-" + commonName) }

// jsonRoutes returns a function for each path of a method.
func (f *testbed) jsonRoutes(method protoreflect.MethodDescriptor, request proto.Message,
	send func(path string, body []byte) string) (routes []func() string) {
	body, err := protojson.Marshal(request)
	f.certs.Must(err)
	rule, _ := proto.GetExtension(method.Options(), annotations.E_Http).(*annotations.HttpRule)
	for _, one := range append([]*annotations.HttpRule{rule}, rule.GetAdditionalBindings()...) {
		if path := one.GetPost(); path != "" {
			routes = append(routes, func() string { return send(path, body) })
		}
	}
	return routes
}

// httpCaller returns a function that sends a request, and returns the status and the first line.
func (f *testbed) httpCaller(base string, version int) func(p principal, method, path, authorization string, body []byte) string {
	transports := map[string]*http.Transport{}
	for _, name := range commonNames {
		transport := &http.Transport{TLSClientConfig: f.tls(name), Protocols: new(http.Protocols)}
		transport.Protocols.SetHTTP1(version == 1)
		transport.Protocols.SetHTTP2(version == 2)
		f.t.Cleanup(transport.CloseIdleConnections)
		transports[name] = transport
	}
	return func(p principal, method, path, authorization string, body []byte) string {
		ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
		defer cancel()
		url := base
		// HTTP/2 without TLS serves only gRPC.
		if p.byCertificate || version == 2 {
			url = fixture.LocalURL("https", f.secure)
		}
		request, err := http.NewRequestWithContext(ctx, method, url+path, bytes.NewReader(body))
		f.certs.Must(err)
		request.Header.Set("Accept", "*/*") // Without it, etcd's gateway acts as the user in the server's certificate.
		if version == 2 && !p.byCertificate {
			// This header marks the required client certificate as a proxy's, so that it does not identify the caller.
			request.Header.Set("Grpcgateway-Accept", "*/*")
		}
		if strings.HasPrefix(path, "/console/") {
			request.Header.Set("Content-Type", "application/json")
			request.Header.Set("X-Console-Session", "none")
		}
		if authorization != "" {
			request.Header.Set("Authorization", authorization)
		}
		response, err := transports[p.commonName()].RoundTrip(request)
		f.certs.Must(err)
		defer response.Body.Close()
		if response.ProtoMajor != version {
			f.t.Errorf("%s was served over the wrong protocol, %s", path, response.Proto)
		}
		line, _ := bufio.NewReader(response.Body).ReadString('\n')
		return fmt.Sprint(response.StatusCode, " ", strings.TrimSpace(line))
	}
}

func (f *testbed) overJSON(base string, version int) carrier { return f.overJSONAt(base, "", version) }

func (f *testbed) overConsole() carrier { return f.overJSONAt(f.member.ClientURL(), "/console", 1) }

func (f *testbed) overJSONAt(base, prefix string, version int) carrier {
	call := f.httpCaller(base, version)
	return func(p principal, method protoreflect.MethodDescriptor, request proto.Message) []func() string {
		return f.jsonRoutes(method, request, func(path string, body []byte) string {
			status, line, _ := strings.Cut(call(p, "POST", prefix+path, f.token(p), body), " ")
			return jsonOutcome(status, line)
		})
	}
}

func (f *testbed) overWebsocket(p principal, method protoreflect.MethodDescriptor, request proto.Message) []func() string {
	if !method.IsStreamingClient() {
		return nil // as in etcd, other methods wait for the end of the request, which a socket cannot send
	}
	return f.jsonRoutes(method, request, func(path string, body []byte) string {
		url, header := "ws://"+f.member.Endpoint(), http.Header{}
		if p.byCertificate {
			url = fixture.LocalURL("wss", f.secure)
		}
		if token := f.token(p); token != "" {
			header.Set("Sec-WebSocket-Protocol", "Bearer, "+token)
		}
		conn, _, err := (&websocket.Dialer{TLSClientConfig: f.tls(p.commonName())}).Dial(url+path+"?method=POST", header)
		f.certs.Must(err)
		defer conn.Close()
		f.certs.Must(conn.SetReadDeadline(time.Now().Add(time.Minute)))
		f.certs.Must(conn.WriteMessage(websocket.TextMessage, body))
		_, response, err := conn.ReadMessage()
		f.certs.Must(err)
		return jsonOutcome("", string(response))
	})
}

// An httpRoute is a request of the v2 API or of the peer port, with the method in its audit line.
type httpRoute struct {
	verb, path, method string
	need               need
}

var v2Routes = []httpRoute{
	{"PUT", "/v2/keys/a?value=1", "Put", needsKey}, {"POST", "/v2/keys/ad", "Put", needsKey},
	{"GET", "/v2/keys/a", "Range", needsKey}, {"GET", "/v2/keys/a?wait=true&waitIndex=1", "Watch", needsKey},
	{"DELETE", "/v2/keys/absent", "DeleteRange", needsKey}, {"GET", "/new", "Put", needsRoot},
	{"GET", "/v2/machines", "MemberList", needsNothing}, {"GET", "/v2/members", "MemberList", needsNothing},
	{"GET", "/v2/stats/self", "Status", needsNothing}, {"GET", "/v2/stats/leader", "Status", needsNothing},
	{"GET", "/v2/stats/store", "Status", needsNothing}, {"GET", "/v2/auth/enable", "AuthStatus", needsNothing},
	{"PUT", "/v2/auth/enable", "AuthEnable", needsRoot},
	{"GET", "/v2/auth/users", "UserList", needsRoot}, {"GET", "/v2/auth/users/x", "UserGet", needsRoot},
	{"PUT", "/v2/auth/users/x", "UserAdd", needsRoot}, {"DELETE", "/v2/auth/users/x", "UserDelete", needsRoot},
	{"GET", "/v2/auth/roles", "RoleList", needsRoot}, {"GET", "/v2/auth/roles/x", "RoleGet", needsRoot},
	{"PUT", "/v2/auth/roles/x", "RoleAdd", needsRoot}, {"DELETE", "/v2/auth/roles/x", "RoleDelete", needsRoot},
	{"POST", "/v2/members", "MemberAdd", needsRoot}, {"PUT", "/v2/members/1", "MemberUpdate", needsRoot},
	{"DELETE", "/v2/members/1", "MemberRemove", needsRoot},
	{"DELETE", "/v2/auth/enable", "AuthDisable", needsRoot}, // last, because root succeeds
}

func (f *testbed) v2Cells(base string, withCertificate bool) (cells []cell) {
	for _, step := range [][2]string{
		{"users/root", `{"user":"root","password":"root!"}`}, {"users/bob", `{"user":"bob","password":"bob!"}`},
		{"roles/r", `{"role":"r","permissions":{"kv":{"read":["/a*"],"write":["/a*"]}}}`}, {"roles/guest", `{"role":"guest"}`},
		{"users/ann", `{"user":"ann","password":"ann!","roles":["r"]}`}, {"enable", ""},
	} {
		httpcall.ExpectStatus(f.t, f.member.ClientURL(), httpcall.V2Call{Method: "PUT", Path: "/v2/auth/" + step[0], Form: step[1]}, "20")
	}
	f.skipAuditLines()
	call := f.httpCaller(base, 1)
	for _, route := range v2Routes {
		for _, p := range principals {
			if p.byCertificate && !withCertificate {
				continue
			}
			header := f.token(p) // the v2 API ignores v3 tokens
			if p.user != "" && !p.byCertificate {
				header = "Basic " + base64.StdEncoding.EncodeToString([]byte(p.user+":"+p.user+"!"))
			}
			c := cell{title: route.verb + " " + route.path + ", " + p.kind, method: "v2/" + route.method,
				user: p.user, account: p.user, send: func() string { return httpOutcome(call(p, route.verb, route.path, header, nil)) }}
			c.outcome = cmp.Or(permittedErrors[route.verb+" "+route.path], succeeded)
			if p.refusal(route.need) != "" {
				c.refusal, c.outcome = deniedV2, `401 {"message":"Insufficient credentials"}`
				if route.need == needsKey || route.path == "/new" {
					c.outcome = `401 {"errorCode":110,"message":"The request requires user authentication","cause":"Insufficient credentials"}`
				}
			} else if strings.HasPrefix(route.path, "/v2/members") && route.need == needsRoot {
				// The v2 root is an unknown user to the v3 API, and this request also needs the v3 root.
				c.refusal, c.outcome = noUser, `401 {"message":"Insufficient credentials of the v3 API: etcdserver: user name is empty"}`
			}
			cells = append(cells, c)
		}
	}
	return cells
}

var peerRoutes = []httpRoute{
	{"POST", "/members/promote/1", "MemberPromote", needsRoot}, {"POST", "/leases", "LeaseKeepAlive", needsNothing},
	{"POST", "/leases/internal", "LeaseTimeToLive", needsNothing}, {"GET", "/members/hashkv", "HashKV", needsNothing},
}

func (f *testbed) peerCells() (cells []cell) {
	call := f.httpCaller(f.member.PeerURL(), 1)
	for _, route := range peerRoutes {
		for _, p := range principals {
			if p.byCertificate {
				continue // on the peer port, a certificate identifies a member
			}
			c := cell{title: route.path + ", " + p.kind, method: "peer/" + route.method, user: p.user, account: p.user,
				refusal: p.refusal(route.need), isFree: route.need == needsNothing}
			// Neither the member nor the lease exists. As in etcd, a refused promotion is an internal error.
			c.outcome = cmp.Or(permittedErrors[route.verb+" "+route.path], succeeded)
			var body []byte
			if c.refusal != "" {
				c.outcome = `500 {"message":"Internal Server Error"}`
			} else if route.method == "HashKV" {
				body = []byte("{}")
			}
			c.send = func() string { return httpOutcome(call(p, route.verb, route.path, f.token(p), body)) }
			cells = append(cells, c)
		}
	}
	return cells
}
