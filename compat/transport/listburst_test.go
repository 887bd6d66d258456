package transport

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
)

const (
	// A list has this many values of 1,000 bytes.
	burstKeys = 200
	// MiB that the member may keep after a burst, beyond what it had before. The allocator does not return everything.
	burstMemoryKeptMax = 96
	burstMemoryLimit   = 256
	// Anything that takes longer counts as hung.
	burstPatience = 3 * time.Minute
)

// TestListBurstReleasesResources starts thousands of lists at once. A tenth of the clients stop reading, and a tenth
// cancel. All others must be served while those stall, and the member must then release its threads, descriptors and
// memory.
func TestListBurstReleasesResources(t *testing.T) {
	harness.BesideOthers(t)
	lists := harness.Size(2000, 5000)
	for _, flag := range harness.Draw(t, 1, "--memory-limit=0", fmt.Sprintf("--memory-limit=%dMiB", burstMemoryLimit)) {
		for _, connections := range []int{1, 100} {
			t.Run(fmt.Sprintf("%s,connections=%d", flag, connections), func(t *testing.T) {
				m := harness.Launch(t, harness.Ours, flag, "--log-level=error")
				kv := apicase.NewCaller(t, m).KV
				for i := range burstKeys {
					put := &pb.PutRequest{Key: fmt.Appendf(nil, "/p/%03d", i), Value: []byte(strings.Repeat("v", 1000))}
					if _, err := kv.Put(t.Context(), put); err != nil {
						t.Fatal(err)
					}
				}
				before, began := footprintOf(t, m), time.Now()
				listBurst(t, m, lists, connections)
				took, after := time.Since(began), footprintOf(t, m)
				for !after.isNear(before) {
					if time.Since(began) > took+burstPatience {
						t.Fatalf("before the burst: %v; long after it: %v", before, after)
					}
					time.Sleep(200 * time.Millisecond)
					after = footprintOf(t, m)
				}
				if after.peak > burstMemoryLimit {
					t.Errorf("the member took %d MiB", after.peak)
				}
				t.Logf("evidence: %s, %d lists on %d connections: %.1f s, peak %d MiB; before: %v; after: %v",
					flag, lists, connections, took.Seconds(), after.peak, before, after)
			})
		}
	}
}

func listBurst(t *testing.T, m *harness.Member, lists, connections int) {
	ctx, cancel := context.WithTimeout(t.Context(), burstPatience)
	defer cancel()
	conns := make([]*grpc.ClientConn, connections)
	for i := range conns {
		// A fixed window, so that a stream that is not read really stalls.
		conn, err := m.Dial(grpc.WithInitialWindowSize(1 << 16))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns[i] = conn
	}
	var all sync.WaitGroup
	failures := make(chan error, lists)
	for i := range lists {
		all.Go(func() {
			if err := listInBurst(ctx, conns[i/10%connections], i%10); err != nil {
				failures <- err
			}
		})
	}
	all.Wait()
	if count := len(failures); count > 0 {
		t.Fatalf("%d lists failed, the first with: %v", count, <-failures)
	}
}

// listInBurst makes one list. With role 0 it stalls until ctx ends, and with role 1 it cancels.
func listInBurst(ctx context.Context, conn *grpc.ClientConn, role int) error {
	if role == 1 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
	}
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{}, pb.KV_Range_FullMethodName, grpc.ForceCodec(apicase.RawCodec{}))
	if err != nil {
		return err
	}
	request, err := proto.Marshal(&pb.RangeRequest{Key: []byte("/p/"), RangeEnd: []byte("/p0")})
	if err != nil {
		return err
	}
	if err := stream.SendMsg(&request); err != nil {
		return err
	}
	if role < 2 {
		_, err := stream.Header()
		return err
	}
	var encoded []byte
	if err := stream.RecvMsg(&encoded); err != nil {
		return err
	}
	var response pb.RangeResponse
	if err := proto.Unmarshal(encoded, &response); err != nil {
		return err
	}
	if len(response.Kvs) != burstKeys {
		return fmt.Errorf("%d keys instead of %d", len(response.Kvs), burstKeys)
	}
	return nil
}

// footprint lists the system resources that a member uses. Memory is in MiB.
type footprint struct{ threads, descriptors, memory, peak int }

func footprintOf(t *testing.T, m *harness.Member) footprint {
	count := func(directory string) int {
		entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/%s", m.Pid(), directory))
		if err != nil {
			t.Fatal(err)
		}
		return len(entries)
	}
	memory, peak, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	return footprint{count("task"), count("fd"), memory, peak}
}

func (f footprint) isNear(before footprint) bool {
	return f.threads <= before.threads+1 && f.descriptors <= before.descriptors+2 &&
		f.memory <= before.memory+burstMemoryKeptMax
}

func (f footprint) String() string {
	return fmt.Sprintf("%d threads, %d descriptors, %d MiB", f.threads, f.descriptors, f.memory)
}
