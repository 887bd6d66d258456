package api

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// snapshotsServed is the number of snapshots that a Quorate member streams to clients at once.
const snapshotsServed = 8

// TestSnapshotStreamsWaitForASlot checks that unread snapshot streams make further requests wait, and that a waiting
// request gets the slot of a stream that is closed.
func TestSnapshotStreamsWaitForASlot(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
		t.Skip("real etcd sends any number at once")
	}
	m := harness.Launch(t, harness.Ours)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for i := range 16 { // far more data than the connections can buffer
		if _, err := m.Client().Put(ctx, fmt.Sprint(i), string(bytes.Repeat([]byte{byte(i)}, 1<<20))); err != nil {
			t.Fatal(err)
		}
	}
	open := func(ctx context.Context) pb.Maintenance_SnapshotClient {
		conn, err := m.Dial()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return stream
	}
	first, giveUp := context.WithCancel(ctx)
	defer giveUp()
	for i := range snapshotsServed {
		whose := ctx
		if i == 0 {
			whose = first
		}
		if _, err := open(whose).Recv(); err != nil {
			t.Fatalf("snapshot %d: %v", i, err)
		}
	}
	late := open(ctx)
	pieces := make(chan *pb.SnapshotResponse)
	ended := make(chan error, 1)
	go func() {
		for {
			p, err := late.Recv()
			if err != nil {
				ended <- err
				return
			}
			pieces <- p
		}
	}()
	select {
	case <-pieces:
		t.Fatal("the member streams more snapshots at once than its limit")
	case err := <-ended:
		t.Fatalf("one more snapshot is refused: %v", err)
	case <-time.After(500 * time.Millisecond):
	}
	if _, err := m.Client().Put(ctx, "k", "v"); err != nil {
		t.Errorf("a put meanwhile: %v", err)
	}
	giveUp()
	var all []byte
	for {
		select {
		case p := <-pieces:
			all = append(all, p.Blob...)
		case err := <-ended:
			if err != io.EOF {
				t.Fatalf("the queued snapshot failed: %v", err)
			}
			file, digest := all[:len(all)-sha256.Size], all[len(all)-sha256.Size:]
			if got := sha256.Sum256(file); !bytes.Equal(got[:], digest) || len(file) < 16<<20 {
				t.Errorf("the snapshot of %d bytes is too short or has a wrong digest", len(file))
			}
			return
		}
	}
}
