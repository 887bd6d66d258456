// Package httpcall sends single requests, and formats the responses for comparison.
package httpcall

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Result is the response for one HTTP path: the status, the headers that matter to clients, and the body.
type Result struct {
	Status string
	Body   []byte
	Header http.Header
}

func Ask(method, url string) Result {
	q, err := http.NewRequest(method, url, nil)
	if err != nil {
		return Result{Status: err.Error()}
	}
	client := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	p, err := client.Do(q)
	if err != nil {
		return Result{Status: "no answer"}
	}
	defer p.Body.Close()
	body, err := io.ReadAll(p.Body)
	if err != nil {
		return Result{Status: "cut off"}
	}
	return Result{p.Status, body, p.Header}
}

func (d Result) Head() string {
	text := d.Status
	for _, name := range []string{"Content-Type", "X-Content-Type-Options", "Allow", "X-Go-Pprof", "Location",
		"Content-Disposition", "Access-Control-Allow-Origin"} {
		if value := d.Header.Get(name); value != "" {
			text += fmt.Sprintf(" %s=%q", name, value)
		}
	}
	return text
}

// Sorted sorts the lines of a health probe's response, which etcd lists in random order.
func (d Result) Sorted() string {
	lines := strings.SplitAfter(string(d.Body), "\n")
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// Answer is the status and the body of a GET.
func Answer(url string) string {
	client := http.Client{Timeout: 20 * time.Second}
	p, err := client.Get(url)
	if err != nil {
		return "no answer"
	}
	defer p.Body.Close()
	body, _ := io.ReadAll(p.Body)
	return fmt.Sprintf("%d %s", p.StatusCode, body)
}

// GatewayRoutes lists every path that real etcd's services are annotated with.
func GatewayRoutes(t *testing.T) []string {
	var routes []string
	for _, file := range []protoreflect.FileDescriptor{pb.File_rpc_proto,
		v3lockpb.File_v3lock_proto, v3electionpb.File_v3election_proto} {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				rule, _ := proto.GetExtension(methods.Get(j).Options(), annotations.E_Http).(*annotations.HttpRule)
				for _, one := range append([]*annotations.HttpRule{rule}, rule.GetAdditionalBindings()...) {
					if one.GetPost() != "" {
						routes = append(routes, one.GetPost())
					}
				}
			}
		}
	}
	if len(routes) < 51 {
		t.Fatalf("only %d routes: %v", len(routes), routes)
	}
	return routes
}

func Fetch(url string) string {
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	p, err := client.Get(url)
	if err != nil {
		return "no answer"
	}
	defer p.Body.Close()
	body, err := io.ReadAll(p.Body)
	if err != nil || strings.HasSuffix(url, "/metrics") {
		body = nil
	}
	return fmt.Sprintf("%d %s %q", p.StatusCode, p.Header.Get("Content-Type"), WithoutDecidedVersions(body))
}

// WithoutDecidedVersions cuts the versions of cluster and storage from a response to /version,
// because etcd begins to serve before it has decided them.
func WithoutDecidedVersions(body []byte) string {
	kept, _, _ := strings.Cut(string(body), `,"etcdcluster"`)
	return kept
}

func ProbeGRPC(target string) string {
	conn, err := grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithAuthority("localhost"))
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	p, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("a")})
	if err != nil {
		return "no answer"
	}
	return fmt.Sprint("count ", p.Count)
}
