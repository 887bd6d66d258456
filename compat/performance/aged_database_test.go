//go:build soak

package performance

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/measure"
)

const (
	prefix = "/registry/pods/"
	// diskBytesPerKey is what a key takes in an aged file, rounded up.
	diskBytesPerKey = 1000
	// logBytes leaves room for the WAL.
	logBytes   = 2e9
	putsPerTxn = 500
	// Each round of ageing updates a random part of the keys, and compacts.
	ageingRounds, ageingPercent = 3, 3
	// hangTimeout ends the wait for a member that hangs.
	hangTimeout = 30 * time.Minute
)

var value = strings.Repeat("0123456789", 69)

// key returns a key of 50 bytes. Consecutive numbers are far apart in the order of keys.
func key(i int) string {
	return fmt.Sprintf("%snamespace-%04d/pod-%016x", prefix, i%1000, uint64(i)*0x9e3779b97f4a7c15)
}

// database is a cluster of one member, whose directory both products use in turn.
type database struct {
	*harness.Member
	cluster *harness.Cluster
	client  *clientv3.Client
	keys    int
}

// aged fills and ages a database on Quorate. The disk must have room for this many copies of it.
func aged(t *testing.T, keys, copies int) *database {
	var disk unix.Statfs_t
	expect.Succeeds(t)(nil, unix.Statfs(os.TempDir(), &disk))
	if free, needed := int(disk.Bavail)*int(disk.Bsize), copies*keys*diskBytesPerKey+logBytes; free < needed {
		t.Fatalf("%s has %d GB free, but %d are needed; set TMPDIR", os.TempDir(), free/1e9, needed/1e9)
	}
	c := harness.NewCluster(t, false, []harness.Kind{harness.Ours}, "--quota-backend-bytes=200000000000",
		"--max-txn-ops=1000", "--strict-reconfig-check=false")
	c.Env, c.Learns = []string{"ETCD_VERIFY="}, hangTimeout
	d := &database{Member: c.Members[0], cluster: c, keys: keys}
	d.Env = c.Env
	d.start(t)
	d.write(t, keys, key)
	for range ageingRounds {
		d.update(t, keys*ageingPercent/100)
		d.compact(t)
	}
	// A raft snapshot follows, so that a start has no large entries to read.
	d.noise(t, 30_000)
	d.compact(t)
	return d
}

// start starts the member without its file in the kernel's cache, and returns how long that took.
func (d *database) start(t *testing.T) time.Duration {
	if d.client != nil {
		d.client.Close()
		d.evict(t)
	}
	begun := time.Now()
	expect.Succeeds(t)(nil, d.Spawn())
	expect.Succeeds(t)(nil, d.WaitReady(hangTimeout))
	d.client = d.Client()
	return time.Since(begun)
}

func (d *database) write(t *testing.T, count int, name func(int) string) {
	measure.Concurrently(t, 8, count/putsPerTxn, func(txn int) error {
		puts := make([]clientv3.Op, putsPerTxn)
		for i := range puts {
			puts[i] = clientv3.OpPut(name((txn-1)*putsPerTxn+i), value)
		}
		_, err := d.client.Txn(t.Context()).Then(puts...).Commit()
		return err
	})
}

// update overwrites distinct keys whose rows are spread over the file.
func (d *database) update(t *testing.T, count int) {
	const prime = 2_654_435_761
	first := rand.IntN(d.keys)
	d.write(t, count, func(i int) string { return key((first + i*prime) % d.keys) })
}

// noise makes revisions outside the prefix.
func (d *database) noise(t *testing.T, count int) {
	measure.Concurrently(t, 128, count, func(i int) error {
		_, err := d.client.Put(t.Context(), fmt.Sprint("noise/", i%10_000), value[:256])
		return err
	})
}

func (d *database) revision(t *testing.T) int64 {
	return expect.ResultOf(d.client.Get(t.Context(), "none"))(t).Header.Revision
}

func (d *database) compact(t *testing.T) {
	expect.Succeeds(t)(d.client.Compact(t.Context(), d.revision(t), clientv3.WithCompactPhysical()))
}

func (d *database) bytes(t *testing.T) float64 { return float64(expect.ResultOf(d.Status())(t).DbSize) }

func (d *database) evict(t *testing.T) {
	file := expect.ResultOf(os.Open(harness.DBFile(d.Dir)))(t)
	defer file.Close()
	expect.Succeeds(t)(nil, file.Sync())
	expect.Succeeds(t)(nil, unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED))
}

func procNumber(t *testing.T, m *harness.Member, file, field string) float64 {
	text := expect.ResultOf(os.ReadFile(fmt.Sprintf("/proc/%d/%s", m.Pid(), file)))(t)
	number := regexp.MustCompile(field + `:\s+(\d+)`).FindSubmatch(text)[1]
	return expect.ResultOf(strconv.ParseFloat(string(number), 64))(t)
}

// bytesRead counts system calls, and so misses the file that etcd maps.
func bytesRead(t *testing.T, m *harness.Member) float64 { return procNumber(t, m, "io", "rchar") }

func anonymousMiB(t *testing.T, m *harness.Member) float64 {
	return procNumber(t, m, "status", "RssAnon") / 1024
}

func peakMiB(t *testing.T, m *harness.Member) float64 {
	return procNumber(t, m, "status", "VmHWM") / 1024
}
