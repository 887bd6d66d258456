package storage

import (
	"encoding/binary"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/workload"
)

// flip inverts one bit.
func flip(part []byte) { part[0] ^= 0x10 }

// plainPrefix begins the keys of small puts with consecutive revisions. They fill more than three pages, so one leaf
// has only such rows, however the commits were timed.
const plainPrefix = "plain/"

// spoiled is a data directory with history. Tests corrupt copies of it.
type spoiled struct {
	m     *harness.Member
	clean string // the path of the intact copy
	state string
	// Whether the start of the log has been deleted, so that the older data exists only in the database.
	released bool
}

func newSpoiled(t *testing.T, kind harness.Kind, flags ...string) *spoiled {
	m := harness.Launch(t, kind, flags...)
	workload.Run(t, m, rand.New(rand.NewSource(6)), 300)
	workload.DisarmAlarms(t, m)
	client := m.Client()
	fill := func(prefix string, size int) {
		for i := range 40 {
			if _, err := client.Put(t.Context(), fmt.Sprintf("%s%02d", prefix, i), strings.Repeat("p", size)); err != nil {
				t.Fatal(err)
			}
		}
	}
	fill(plainPrefix, 300)
	fill("page/", 3000) // so that the database has more than a few pages
	client.Close()
	s := &spoiled{m: m, clean: filepath.Join(t.TempDir(), "clean"), state: workload.State(t, m),
		released: len(flags) > 0}
	harness.MustStop(t, m)
	harness.CopyDir(t, m.Dir, s.clean)
	return s
}

// again restores the intact directory and switches its member to Quorate.
func (s *spoiled) again(t *testing.T) *harness.Member {
	t.Helper()
	s.m.Kill()
	if err := os.RemoveAll(s.m.Dir); err != nil {
		t.Fatal(err)
	}
	harness.CopyDir(t, s.clean, s.m.Dir)
	s.m.Kind = harness.Ours
	return s.m
}

// segment returns the last segment of the log and its records.
func (s *spoiled) segment(t *testing.T) (string, []harness.Frame) {
	t.Helper()
	files, err := harness.LogFiles(s.m.Dir)
	if err != nil || len(files) == 0 {
		t.Fatalf("no log: %v", err)
	}
	file := files[len(files)-1]
	frames, err := harness.Frames(file)
	if err != nil {
		t.Fatal(err)
	}
	return file, frames
}

func patch(t *testing.T, file string, offset int64, change func([]byte), n int) {
	t.Helper()
	if err := harness.Patch(file, offset, change, n); err != nil {
		t.Fatal(err)
	}
}

// refused starts the member and expects it to exit with a log line that contains all words.
func refused(t *testing.T, m *harness.Member, words ...string) {
	t.Helper()
	if err := m.Spawn(); err != nil {
		t.Fatal(err)
	}
	fixture.ExpectRefusal(t, m, words...)
}

// damaged starts the member and expects an error that names the file, the byte offset, the kind of corruption and the
// remedy.
func damaged(t *testing.T, m *harness.Member, file string, offset int64, words ...string) {
	t.Helper()
	at := fmt.Sprintf("%s: damaged at byte %d: ", file, offset)
	refused(t, m, append(words, at, "; keep the directory: replace the member only if")...)
}

// TestBadDirectoriesAndFlagsAreExplained corrupts data directories and passes invalid flags. Quorate must either exit
// with an error that says what is wrong and where, or repair the damage and log the repair.
func TestBadDirectoriesAndFlagsAreExplained(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
		t.Skip("checks Quorate's own error messages")
	}
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		s := newSpoiled(t, kind)
		t.Run(fmt.Sprintf("database missing, log released, left by %s", kind),
			newSpoiled(t, kind, "--snapshot-count=40").rebuilt)
		run := func(name string, f func(t *testing.T)) {
			t.Run(fmt.Sprintf("%s left by %s", name, kind), f)
		}
		run("flipped bit in the log", s.flippedLog)
		run("flipped bit in a length field", s.flippedLength)
		run("torn tail of the log", s.tornTail)
		run("lost tail of the log", s.lostTail)
		run("both meta pages flipped", s.flippedMetas)
		run("one meta page flipped", s.flippedMeta)
		run("page header flipped", s.flippedPages)
		run("elements and rows flipped", s.flippedElements)
		run("database cut off", s.cutDatabase)
		run("database of zeros", s.zeroDatabase)
		run("database missing", s.rebuilt)
		run("log segment missing", s.missingSegment)
	}
	t.Run("flags", badFlags)
	t.Run("places", badPlaces)
}

func (s *spoiled) flippedLog(t *testing.T) {
	for _, part := range []float64{0.1, 0.5, 0.9} {
		m := s.again(t)
		file, frames := s.segment(t)
		f := frames[int(part*float64(len(frames)))]
		patch(t, file, f.Offset+8+f.Size-1, flip, 1) // the last byte is data, covered by the checksum
		damaged(t, m, file, f.Offset, "one bit of a record is wrong")
	}
}

func (s *spoiled) flippedLength(t *testing.T) {
	m := s.again(t)
	file, frames := s.segment(t)
	f := frames[len(frames)/2]
	patch(t, file, f.Offset+1, flip, 1)
	damaged(t, m, file, f.Offset, "one bit of a length is wrong")
}

// tear appends a partially written record to the log.
func (s *spoiled) tear(t *testing.T) string {
	t.Helper()
	file, frames := s.segment(t)
	last := frames[len(frames)-1]
	end := (last.Offset + 8 + last.Size + 7) / 8 * 8
	patch(t, file, end, func(part []byte) {
		binary.LittleEndian.PutUint64(part, 3000)
		for i := range part[8:] {
			part[8+i] = 0x10
		}
	}, int((end/512+1)*512-end))
	return file
}

// tornTail checks a last record that spans several sectors, of which only the first was written. etcd treats that as a
// write that was never acknowledged.
func (s *spoiled) tornTail(t *testing.T) {
	m := s.again(t)
	file := s.tear(t)
	if err := m.Start(); err != nil {
		t.Fatal(err)
	}
	said := false
	for _, line := range expect.SplitLines(m.LastLog()) {
		if strings.Contains(line, filepath.Base(file)) &&
			(strings.Contains(line, "repair") || strings.Contains(line, "torn")) {
			said = true
			t.Logf("said: %s", line)
		}
	}
	if !said {
		t.Errorf("the repair of the tail must be logged\n%s", m.LogTail(20))
	}
	before := workload.State(t, m)
	if before != s.state {
		t.Errorf("the data differ\n%s", expect.Differences(s.state, before))
	}
	harness.MustStop(t, m)
	m.Kind = harness.Real
	harness.MustStart(t, m)
	if after := workload.State(t, m); after != before {
		t.Errorf("etcd reads the repaired directory differently\n%s", expect.Differences(before, after))
	}
	harness.MustStop(t, m)
}

// lostTail checks a log that lacks entries which the database has already applied. Those entries were once synced, so
// continuing would lose acknowledged writes.
func (s *spoiled) lostTail(t *testing.T) {
	m := s.again(t)
	file, frames := s.segment(t)
	f := frames[0]
	for _, one := range frames {
		if one.Size > 2500 {
			f = one
		}
	}
	end := frames[len(frames)-1]
	from := (f.Offset + 8 + 512 + 511) / 512 * 512
	patch(t, file, from, func(part []byte) { clear(part) }, int(end.Offset+8+end.Size+8-from))
	refused(t, m, harness.WALDir(m.Dir)+": the log ends at entry ", ", but the database has entry ",
		"; keep the directory: replace the member only if")
}

func (s *spoiled) flippedMetas(t *testing.T) {
	m := s.again(t)
	file := harness.DBFile(m.Dir)
	patch(t, file, 40, flip, 1)
	patch(t, file, 4096+40, flip, 1)
	damaged(t, m, file, 72, "checksum")
}

// flippedMeta corrupts one meta page, as a crash can. The member must report the damage, and either refuse to start or
// use the other meta page without losing data.
func (s *spoiled) flippedMeta(t *testing.T) {
	for page := range int64(2) {
		m := s.again(t)
		patch(t, harness.DBFile(m.Dir), page*4096+40, flip, 1)
		if err := m.Spawn(); err != nil {
			t.Fatal(err)
		}
		if err := m.WaitReady(harness.StartTimeout); err != nil {
			fixture.ExpectRefusal(t, m, "snap/db", "at byte")
			continue
		}
		if after := workload.State(t, m); after != s.state {
			t.Errorf("meta page %d: the data differ\n%s", page, expect.Differences(s.state, after))
		}
		said := fmt.Sprintf("%s: damaged at byte %d: ", harness.DBFile(m.Dir), page*4096+72)
		if !strings.Contains(m.LastLog(), said) {
			t.Errorf("no line with %q\n%s", said, m.LogTail(20))
		}
		harness.MustStop(t, m)
	}
}

// treePages lists the branch and leaf pages that a database uses.
func treePages(t *testing.T, file string) (pages []int64) {
	t.Helper()
	db, err := bolt.Open(file, 0o600, &bolt.Options{ReadOnly: true, PreLoadFreelist: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	tx, err := db.Begin(false)
	if err != nil {
		t.Fatal(err)
	}
	defer tx.Rollback()
	for id := int64(2); id < tx.Size()/4096; id++ {
		page, err := tx.Page(int(id))
		if err != nil {
			t.Fatal(err)
		}
		if page.Type == "branch" || page.Type == "leaf" {
			pages = append(pages, id)
		}
		if page.Type != "free" { // a free page has an outdated header, or the middle of an old value in its place
			id += int64(page.OverflowCount)
		}
	}
	if all := tx.Cursor().Bucket().Stats(); len(pages) != all.BranchPageN+all.LeafPageN {
		t.Fatalf("found the pages %v, but the trees have %d branches and %d leaves", pages, all.BranchPageN, all.LeafPageN)
	}
	return pages
}

// flippedPages corrupts the headers of pages in use, one at a time. The member must refuse to start each time.
func (s *spoiled) flippedPages(t *testing.T) {
	m := s.again(t)
	file := harness.DBFile(m.Dir)
	pages := treePages(t, file)
	for i := 0; i < len(pages); i += 1 + len(pages)/8 {
		for at, what := range map[int64]string{0: "calls itself page", 8: "neither branch nor leaf"} {
			offset := pages[i]*4096 + at
			m := s.again(t)
			patch(t, file, offset, flip, 1)
			damaged(t, m, file, offset, what)
		}
	}
}

// leaf finds a leaf of bucket "key" that begins with four plain puts, and returns the file offsets of the page and of
// their keys. Other leaves may report a flip differently: the rows of one transaction are ordered by the ends of their
// keys, the key of a deletion is longer, and each page of a longer leaf has its own checksum.
func leaf(t *testing.T, file string) (page int64, keys []int64) {
	t.Helper()
	bytes, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	number := func(at int64) int64 { return int64(binary.LittleEndian.Uint32(bytes[at:])) }
	for _, page := range treePages(t, file) {
		head := page * 4096
		flags, count, overflow := number(head+8)&0xffff, number(head+8)>>16, number(head+12)
		if flags != 2 || overflow != 0 {
			continue
		}
		keys = nil
		for i := range min(count, 4) {
			element := head + 16 + 16*i
			key := element + number(element+4)
			// The key of a put's row is a revision of 17 bytes. Its value has a tag, a length and the client's key.
			if number(element+8) == 17 && strings.HasPrefix(string(bytes[key+17+2:head+4096]), plainPrefix) {
				keys = append(keys, key)
			}
		}
		if len(keys) == 4 {
			return head, keys
		}
	}
	t.Fatal("no leaf begins with four plain puts")
	return 0, nil
}

// flippedElements corrupts the body of a page: the element table, the order of the keys, and a row.
func (s *spoiled) flippedElements(t *testing.T) {
	file := harness.DBFile(s.again(t).Dir)
	head, keys := leaf(t, file)
	element := func(i int64) int64 { return head + 16 + 16*i }
	for _, one := range []struct {
		what       string
		at, damage int64
	}{
		{"unknown flags", element(1), element(1)},
		{"not where it should be", element(1) + 4, element(1)},
		{"out of order", element(2) + 8, element(2)}, // the key is cut to one byte
		{"not where it should be", element(2) + 12, element(3)},
		{"do not fit the page", head + 11, head + 10},
		{"out of order", keys[1], element(2)}, // the first byte of a revision
		{"not named by a revision", keys[1] + 8, keys[1]},
		{"the row is not of this revision, or has no key", keys[2] + 17, keys[2]}, // another protobuf field
	} {
		m := s.again(t)
		patch(t, file, one.at, flip, 1)
		sums := filepath.Join(m.Dir, "member", "db.sums")
		if _, err := os.Stat(sums); err == nil && one.at > keys[0] && one.at != keys[1] {
			// The page structure is valid, but the content differs from what was written.
			damaged(t, m, file, head, "the checksum of page")
			if err := os.Remove(sums); err != nil {
				t.Fatal(err)
			}
		}
		damaged(t, m, file, one.damage, one.what)
	}
}

func (s *spoiled) cutDatabase(t *testing.T) {
	for _, size := range []int64{1, 4096, 8192, 20000} {
		m := s.again(t)
		if err := os.Truncate(harness.DBFile(m.Dir), size); err != nil {
			t.Fatal(err)
		}
		damaged(t, m, harness.DBFile(m.Dir), size, "the file ends before")
	}
}

// rebuilt deletes the database. The member must rebuild it from a complete log, and refuse to start if the log is
// incomplete.
func (s *spoiled) rebuilt(t *testing.T) {
	for _, how := range []func(string) error{
		os.Remove, func(file string) error { return os.Truncate(file, 0) },
	} {
		m := s.again(t)
		if err := how(harness.DBFile(m.Dir)); err != nil {
			t.Fatal(err)
		}
		if s.released {
			refused(t, m, "database", "snapshot")
			continue
		}
		harness.MustStart(t, m)
		if after := workload.State(t, m); after != s.state {
			t.Errorf("the data differ\n%s", expect.Differences(s.state, after))
		}
	}
}

func (s *spoiled) zeroDatabase(t *testing.T) {
	m := s.again(t)
	if err := os.WriteFile(harness.DBFile(m.Dir), make([]byte, 65536), 0o600); err != nil {
		t.Fatal(err)
	}
	damaged(t, m, harness.DBFile(m.Dir), 16, "not a database")
}

func (s *spoiled) missingSegment(t *testing.T) {
	m := s.again(t)
	file, _ := s.segment(t)
	if err := os.Rename(file, filepath.Join(filepath.Dir(file),
		"0000000000000007-0000000000000009.wal")); err != nil {
		t.Fatal(err)
	}
	refused(t, m, filepath.Join("member", "wal"), "; keep the directory: replace the member only if")
}

// badFlags checks that the error for an invalid flag names the flag.
func badFlags(t *testing.T) {
	for _, flag := range []string{"--nonsense", "--nonsense=1", "--listen-client-urls=nonsense",
		"--listen-client-urls=http://127.0.0.1", "--heartbeat-interval=x", "--election-timeout=-1",
		"--heartbeat-interval=1000", "--auto-compaction-mode=nonsense", "--snapshot-count=x",
		"--initial-cluster=other=http://127.0.0.1:1", "--initial-cluster-state=nonsense",
		"--quota-backend-bytes=1.5", "--log-level=nonsense", "--auto-compaction-retention=x",
		"--listen-peer-urls=ftp://127.0.0.1:1", "--max-txn-ops=x"} {
		t.Run(flag, func(t *testing.T) {
			m := harness.Prepare(t, harness.Ours, flag)
			name, _, _ := strings.Cut(strings.TrimLeft(flag, "-"), "=")
			switch name { // these errors use etcd's wording instead of the flag name
			case "initial-cluster":
				name = "initial cluster configuration"
			case "auto-compaction-retention":
				name = "CompactionRetention"
			}
			refused(t, m, name)
		})
	}
}

// badPlaces checks that the error for an unusable directory or port names it.
func badPlaces(t *testing.T) {
	t.Run("the directory is a file", func(t *testing.T) {
		m := harness.Prepare(t, harness.Ours)
		if err := os.WriteFile(m.Dir, []byte("a file"), 0o600); err != nil {
			t.Fatal(err)
		}
		refused(t, m, filepath.Base(m.Dir))
	})
	t.Run("the port is taken", func(t *testing.T) {
		other := harness.Launch(t, harness.Real)
		m := harness.Prepare(t, harness.Ours, "--listen-client-urls="+other.ClientURL())
		refused(t, m, other.Endpoint(), "in use")
	})
}
