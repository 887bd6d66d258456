package apicase

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Alarm logs one call of Alarm.
func (c *C) Alarm(action pb.AlarmRequest_AlarmAction, member uint64, alarm pb.AlarmType) {
	Call(c, fmt.Sprintf("%s %s", action, alarm), c.Maint.Alarm,
		&pb.AlarmRequest{Action: action, MemberID: member, Alarm: alarm})
}

// Snapshot downloads a snapshot and checks its shape.
func (c *C) Snapshot() []byte {
	c.Settle() // the snapshot response contains the storage version
	stream, err := c.Maint.Snapshot(c.Ctx, &pb.SnapshotRequest{})
	c.Must(err)
	var chunks []*pb.SnapshotResponse
	for {
		p, err := stream.Recv()
		if err == io.EOF {
			break
		}
		c.Must(err)
		chunks = append(chunks, p)
	}
	if len(chunks) < 2 {
		c.Fail("only %d chunks", len(chunks))
	}
	var db []byte
	last := len(chunks) - 1
	var total uint64
	for _, p := range chunks[:last] {
		total += uint64(len(p.Blob))
	}
	wrong := 0
	for _, p := range chunks[:last] {
		db = append(db, p.Blob...)
		if len(p.Blob) > 32768 || len(p.Blob) == 0 || p.RemainingBytes != total-uint64(len(db)) {
			wrong++
		}
	}
	digest := sha256.Sum256(db)
	c.Log("trailer right %v, remaining %d, chunks out of shape %d, pages whole %v, header %v, version %q %q",
		bytes.Equal(digest[:], chunks[last].Blob), chunks[last].RemainingBytes, wrong,
		len(db)%4096 == 0, chunks[0].Header != nil, chunks[0].Version, chunks[last].Version)
	return append(db, digest[:]...)
}

func (c *C) SnapshotFile() string {
	dir, err := os.MkdirTemp("", "compat-snapshot")
	c.Must(err)
	file := filepath.Join(dir, "file.db")
	c.Must(os.WriteFile(file, c.Snapshot(), 0o600))
	return file
}

// Settle waits until a new member has set the cluster version and the storage version, which are its last spontaneous
// writes. etcd may need four seconds for the storage version.
func (c *C) Settle() {
	for {
		answer, err := http.Get(c.M.ClientURL() + "/version")
		c.Must(err)
		var version struct{ Etcdcluster string }
		err = json.NewDecoder(answer.Body).Decode(&version)
		answer.Body.Close()
		c.Must(err)
		status, err := c.Maint.Status(c.Ctx, &pb.StatusRequest{})
		c.Must(err)
		// Until the storage version is set, etcd reports it as 3.5.
		if status.StorageVersion == version.Etcdcluster {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}
