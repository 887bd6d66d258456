package storage

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/workload"
)

// expectation is the expected content of a disk image, as recorded by the program that created the image.
type expectation struct {
	AcknowledgedRevision int64 `json:"acknowledged_revision"`
	Revision             int64 // the revision after replaying the image's WAL
	CompactRevision      int64 `json:"compact_revision"`
	// HashKV by revision, computed by replaying the log.
	HashKV map[string]uint32 `json:"hash_kv"`
}

// TestRecoveryAfterPowerLoss opens directories as a power loss would leave them: the simulated disk has lost or torn
// the writes that were not synced. Both products must start on each directory, agree, and have every acknowledged
// write.
func TestRecoveryAfterPowerLoss(t *testing.T) {
	harness.Parallel(t)
	images := os.Getenv("COMPAT_IMAGES")
	if images == "" {
		images = makeImages(t)
	}
	found, err := filepath.Glob(filepath.Join(images, "*", "expect.json"))
	if err != nil {
		t.Fatal(err)
	}
	if len(found) == 0 {
		t.Fatalf("no images in %s", images)
	}
	t.Run("image", func(t *testing.T) {
		for _, file := range found {
			t.Run(filepath.Base(filepath.Dir(file)), func(t *testing.T) {
				harness.Parallel(t)
				powerLoss(t, filepath.Dir(file))
			})
		}
	})
	if !t.Failed() {
		t.Logf("evidence: %d directories after power losses, opened by real etcd and by ours", len(found))
	}
}

func makeImages(t *testing.T) string {
	t.Helper()
	out, seed := t.TempDir(), harness.Seed(t)
	count := harness.Scaled(t, "images", 10, 200)
	bin, err := harness.RustExample("crash_images")
	if err != nil {
		t.Fatal(err)
	}
	if text, err := exec.Command(bin, out, fmt.Sprint(seed), fmt.Sprint(count)).CombinedOutput(); err != nil {
		t.Fatalf("making images: %v\n%s", err, text)
	}
	return out
}

// dataDir finds the directory that holds member/.
func dataDir(image string) string {
	found := image
	_ = filepath.WalkDir(image, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && entry.Name() == "member" {
			found = filepath.Dir(path)
			return fs.SkipAll
		}
		return nil
	})
	return found
}

func powerLoss(t *testing.T, image string) {
	var want expectation
	text, err := os.ReadFile(filepath.Join(image, "expect.json"))
	if err == nil {
		err = json.Unmarshal(text, &want)
	}
	if err != nil {
		t.Fatal(err)
	}
	var seen [2]string
	m := harness.Prepare(t, harness.Real)
	for kind := range seen {
		m.Kind = harness.Kind(kind)
		if err := os.RemoveAll(m.Dir); err != nil {
			t.Fatal(err)
		}
		harness.CopyDir(t, dataDir(image), m.Dir)
		harness.MustStart(t, m)
		seen[kind] = workload.State(t, m)
		checkExpectation(t, m, want)
		harness.MustStop(t, m)
		if err := harness.CheckDir(m.Dir); err != nil {
			t.Errorf("after %s: %v", m.Kind, err)
		}
	}
	if seen[0] != seen[1] {
		t.Errorf("etcd (before) and ours (after) read the image differently\n%s", expect.Differences(seen[0], seen[1]))
	}
}

func checkExpectation(t *testing.T, m *harness.Member, want expectation) {
	t.Helper()
	client := m.Client()
	defer client.Close()
	p, err := client.Get(t.Context(), "any", clientv3.WithCountOnly())
	if err != nil {
		t.Fatal(err)
	}
	if p.Header.Revision < want.AcknowledgedRevision {
		t.Errorf("%s is at revision %d, %d was acknowledged", m.Kind, p.Header.Revision,
			want.AcknowledgedRevision)
	}
	if want.Revision != 0 && p.Header.Revision != want.Revision {
		t.Errorf("%s is at revision %d, but replaying the WAL gives %d", m.Kind, p.Header.Revision, want.Revision)
	}
	for at, hash := range want.HashKV {
		revision, err := strconv.ParseInt(at, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		got, err := client.HashKV(t.Context(), m.Endpoint(), revision)
		if err != nil {
			t.Errorf("%s: HashKV at %d: %v", m.Kind, revision, err)
		} else if got.Hash != hash {
			t.Errorf("%s: HashKV at %d is %d, %d expected", m.Kind, revision, got.Hash, hash)
		}
	}
}
