package cluster

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

const (
	damageFound = "the database is damaged; requesting a copy from another member"
	damageGone  = "replaced the damaged database by that of another member"
)

// TestDamagedDatabaseIsRepairedUnderLoad flips bits in many values of a running member's database while clients write.
// However the damage is detected, the member must fetch another member's database, and no client may read a corrupt
// value.
func TestDamagedDatabaseIsRepairedUnderLoad(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
		t.Skip("etcd serves the damaged values")
	}
	for _, finder := range []string{"reader", "scrub", "start"} {
		t.Run(finder, func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), "--snapshot-count=500")
			rotten := strings.Repeat("rotten?", 1000)
			for i := range 100 {
				fixture.MustPut(t, c.Client(), fmt.Sprintf("rot/%03d", i), rotten)
			}
			c.Settle()
			m := c.WaitLeader()
			// Restart the member. It has its own writes in memory, but a new process reads them from disk.
			harness.MustStop(t, m)
			if finder == "start" {
				flipBits(t, m, rotten)
			}
			c.Start(m)
			l := clusters.StartPatientLoad(t, c, 4, harness.Seed(t), time.Minute)
			clusters.Progress(t, l, 100)
			if finder != "start" {
				flipBits(t, m, rotten)
			}
			if finder == "reader" {
				readThrough(t, m, rotten)
			}
			expect.Eventually(t, "the member has detected the damage", func() bool {
				return strings.Contains(m.Log(), damageFound)
			})
			expect.Eventually(t, "the member is repaired", func() bool { return strings.Contains(m.Log(), damageGone) })
			if !m.Running() {
				t.Fatalf("the member has exited: %s", m.ExitText())
			}
			clusters.Progress(t, l, 100)
			clusters.Finish(t, c, l, 100)
			if n := observe.Scrape(m)["quorate_database_damages_total"]; n != 1 {
				t.Errorf("the damage counter is %v, expected 1", n)
			}
			client := m.Client()
			defer client.Close()
			for _, kv := range fixture.MustGet(t, client, "rot/").Kvs {
				if string(kv.Value) != rotten {
					t.Fatalf("%s is still wrong", kv.Key)
				}
			}
			// The repaired directory must also be valid for etcd.
			harness.MustStop(t, m)
			m.Kind = harness.Real
			c.Start(m)
			c.Agree(10)
		})
	}
}

// TestDamagedDatabaseIsRepairedAtStart starts a member with a damaged database and no snapshot in its log, so that only
// the log tells it who the other members are.
func TestDamagedDatabaseIsRepairedAtStart(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
		t.Skip("etcd serves the damaged values")
	}
	rotten := strings.Repeat("rotten?", 1000)
	launch := func(t *testing.T, kinds string) *harness.Cluster {
		c := harness.LaunchCluster(t, false, clusters.Mix(kinds).Kinds())
		client := c.Client()
		for i := range 60 {
			fixture.MustPut(t, client, fmt.Sprintf("rot/%03d", i), rotten)
		}
		c.Settle()
		return c
	}
	repaired := func(t *testing.T, c *harness.Cluster, m *harness.Member, keys int) {
		expect.Eventually(t, "the member is repaired", func() bool { return strings.Contains(m.Log(), damageGone) })
		found := fixture.MustGet(t, c.ClientOf(m), "rot/").Kvs
		if len(found) != keys {
			t.Errorf("the member has only %d of %d keys", len(found), keys)
		}
		for _, kv := range found {
			if string(kv.Value) != rotten {
				t.Fatalf("%s is still wrong", kv.Key)
			}
		}
	}
	t.Run("the lender is behind", func(t *testing.T) {
		harness.Parallel(t)
		c := launch(t, "QQQ")
		damaged, lost, behind := c.Members[0], c.Members[1], c.Members[2]
		harness.MustStop(t, behind)
		c.WaitLeader()
		fixture.MustPut(t, c.Client(), "rot/last", rotten)
		c.Settle()
		harness.MustStop(t, lost)
		harness.MustStop(t, damaged)
		flipBits(t, damaged, rotten)
		c.Start(damaged, behind)
		repaired(t, c, damaged, 61)
	})
	t.Run("the leader is an etcd", func(t *testing.T) {
		harness.Parallel(t)
		c := launch(t, "QQE")
		damaged := c.Members[0]
		c.MoveLeader(c.Members[2])
		harness.MustStop(t, damaged)
		flipBits(t, damaged, rotten)
		c.Start(damaged)
		repaired(t, c, damaged, 60)
	})
}

// flipBits flips a bit in every copy of the value in a member's database file.
func flipBits(t *testing.T, m *harness.Member, value string) {
	t.Helper()
	name := harness.DBFile(m.Dir)
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	spoiled := 0
	for at := 0; ; spoiled++ {
		next := bytes.Index(text[at:], []byte(value))
		if next < 0 {
			break
		}
		at += next + len(value)/2
		if _, err := file.WriteAt([]byte{text[at] ^ 4}, int64(at)); err != nil {
			t.Fatal(err)
		}
	}
	if spoiled < 50 {
		t.Fatalf("%d values are in the file", spoiled)
	}
}

// readThrough reads the values through the damaged member, and requires that none is wrong. After an error, the client
// library may retry and get its response after the repair.
func readThrough(t *testing.T, m *harness.Member, value string) {
	t.Helper()
	client := m.Client()
	defer client.Close()
	for i := range 100 {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		found, err := client.Get(ctx, fmt.Sprintf("rot/%03d", i), clientv3.WithSerializable())
		cancel()
		if err == nil && (len(found.Kvs) != 1 || string(found.Kvs[0].Value) != value) {
			t.Fatalf("value %d is served damaged", i)
		}
		if strings.Contains(m.Log(), damageFound) {
			return
		}
	}
	t.Error("the damage was not found by reading all values")
}
