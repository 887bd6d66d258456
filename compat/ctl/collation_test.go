package ctl

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// A collatedServer lists fixed keys as kine does on MySQL: ranges and their order ignore case, and a start that ends in
// a null byte ends in # instead.
type collatedServer struct {
	pb.UnimplementedKVServer
	header *pb.ResponseHeader
	rows   []*mvccpb.KeyValue
	// kine 0.13 rejects that option of a range.
	lacksKeysOnly bool
}

func collate(a, b []byte) int { return bytes.Compare(bytes.ToUpper(a), bytes.ToUpper(b)) }

func (s *collatedServer) Range(_ context.Context, request *pb.RangeRequest) (*pb.RangeResponse, error) {
	if request.KeysOnly && s.lacksKeysOnly {
		return nil, status.Error(codes.Unimplemented, "keysOnly is not implemented by kine")
	}
	start, response := request.Key, &pb.RangeResponse{Header: s.header}
	if key, isSuccessor := bytes.CutSuffix(start, []byte{0}); isSuccessor {
		start = []byte(string(key) + "#")
	}
	for _, row := range s.rows {
		if collate(row.Key, start) >= 0 && collate(row.Key, request.RangeEnd) < 0 {
			response.Count++
			response.More = request.Limit > 0 && response.Count > request.Limit
			if !request.CountOnly && !response.More {
				response.Kvs = append(response.Kvs, row)
			}
		}
	}
	return response, nil
}

func serveCollated(t *testing.T, clusterID uint64, rows []*mvccpb.KeyValue) explorer {
	rows = slices.SortedFunc(slices.Values(rows), func(a, b *mvccpb.KeyValue) int { return collate(a.Key, b.Key) })
	return (&collatedServer{header: &pb.ResponseHeader{ClusterId: clusterID, Revision: 1000}, rows: rows}).serve(t)
}

func (s *collatedServer) serve(t *testing.T) explorer {
	listener, server := orPanic(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer()
	pb.RegisterKVServer(server, s)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return newExplorer(t, listener.Addr().String())
}

// TestCommandsReadACollatedSource compares such a source with an etcd member that has the same keys.
func TestCommandsReadACollatedSource(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Real)
	client := fixture.Client(t, m)
	pairs := []string{"/A/other", "v", "/a/Dir/x", "v", "/a/dir/y", "vv", "/a/Dir/z", "vvv", "/a/_", "v", "/a/Zed", "v", "/a/admin", "v"}
	// Whichever of these keys ends a page, its successor by bytes would skip the next one.
	for key := "/a/k"; len(key) < 100; key += "!" {
		pairs = append(pairs, key, fmt.Sprint(len(key)))
	}
	putAll(t, client, pairs...)
	sorted, collated := newExplorer(t, m.Endpoint()), serveCollated(t, 0, allRows(t, client, "/"))
	withoutHeader := func(export string) string { return export[strings.Index(export, "\n")+1:] }
	export := []string{"export", "/a/"}
	if got, want := collated.expect(0, export), sorted.expect(0, export); withoutHeader(got) != withoutHeader(want) {
		t.Errorf("the export is\n%s\nwant\n%s", got, want)
	}
	for _, command := range [][]string{{"ls", "/a/"}, {"du", "/a/"}, {"find", "i", "--prefix=/a/"}} {
		var got, want exploreOutput
		collated.decode(&got, command...)
		sorted.decode(&want, command...)
		if fmt.Sprint(got) != fmt.Sprint(want) || len(got.Entries)+len(got.Matches) == 0 {
			t.Errorf("%s:\n%v\nwant\n%v", command, got, want)
		}
	}
	collated.expect(0, []string{"snapshot", "save", "--prefix=/", "all.db"}, fmt.Sprintf("%d keys", len(pairs)/2))
	collated.expect(1, []string{"make-mirror", "--prefix=/", "--prune", m.Endpoint()}, "omit --prune")
	if left := fixture.CountKeys(client, "/"); int(left) != len(pairs)/2 {
		t.Errorf("%d keys are left at the destination", left)
	}
	serveCollated(t, 1, allRows(t, client, "/")).expect(2, export, "does not sort keys by bytes")
}

// TestMirrorCopiesFromOldKine prunes a destination that has keys, which takes every kind of read from the source.
func TestMirrorCopiesFromOldKine(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Real)
	client := fixture.Client(t, m)
	putAll(t, client, "/a/1", "v", "/a/2", "v", "/m/1", "old", "/m/stale", "old")
	kine := &collatedServer{header: &pb.ResponseHeader{Revision: 1000}, rows: allRows(t, client, "/a/"), lacksKeysOnly: true}
	// The stand-in has no watches, so the mirror ends after its copy.
	kine.serve(t).expect(1, []string{"make-mirror", "--prefix=/a/", "--dest-prefix=/m/", "--prune", m.Endpoint()}, "Watch")
	if got, want := orPanic(pairsUnder(client, "/m/")), orPanic(pairsUnder(client, "/a/")); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the copy is %v, want %v", got, want)
	}
}
