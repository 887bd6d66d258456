// Package datadir reads and damages the files of a stopped member.
package datadir

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// Rows dumps the raw rows of some buckets of a stopped member's database.
func Rows(t *testing.T, m *harness.Member, buckets ...string) string {
	t.Helper()
	var out strings.Builder
	viewDB(t, m, func(tx *bolt.Tx) {
		for _, name := range buckets {
			bucket := tx.Bucket([]byte(name))
			if bucket == nil {
				fmt.Fprintf(&out, "no bucket %s\n", name)
				continue
			}
			_ = bucket.ForEach(func(key, value []byte) error {
				fmt.Fprintf(&out, "%s %q = %q\n", name, key, value)
				return nil
			})
		}
	})
	return out.String()
}

// viewDB reads a stopped member's database.
func viewDB(t *testing.T, m *harness.Member, read func(*bolt.Tx)) {
	t.Helper()
	db, err := bolt.Open(harness.DBFile(m.Dir), 0o600, &bolt.Options{ReadOnly: true, Timeout: 5 * time.Second})
	if err == nil {
		err = db.View(func(tx *bolt.Tx) error { read(tx); return nil })
		db.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
}

// ChangeValue replaces the value of one key with another value of the same length.
func ChangeValue(path string) error {
	db, err := bolt.Open(path, 0o600, &bolt.Options{Timeout: time.Second})
	if err != nil {
		return err
	}
	defer db.Close()
	return db.Update(func(tx *bolt.Tx) error {
		bucket := tx.Bucket([]byte("key"))
		cursor := bucket.Cursor()
		for key, row := cursor.First(); key != nil; key, row = cursor.Next() {
			pair := &mvccpb.KeyValue{}
			if err := proto.Unmarshal(row, pair); err != nil {
				return err
			}
			if string(pair.Key) != "k3" {
				continue
			}
			pair.Value = []byte("x")
			row, err := proto.Marshal(pair)
			if err != nil {
				return err
			}
			return bucket.Put(slices.Clone(key), row)
		}
		return errors.New("the key is not there")
	})
}

// RowsAfter stops or kills a member, and returns the database rows of its auth status, users and roles.
func RowsAfter(t *testing.T, m *harness.Member, kill bool) string {
	t.Helper()
	fixture.Halt(t, m, kill)
	return Rows(t, m, "auth", "authUsers", "authRoles")
}

// Tree describes every file below a directory: name, mode, length, checksum.
func Tree(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	err := filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, _ := filepath.Rel(dir, path)
		info, err := entry.Info()
		if err != nil || !info.Mode().IsRegular() {
			fmt.Fprintf(&out, "%s %s\n", name, entry.Type())
			return err
		}
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close()
		sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
		_, err = io.CopyBuffer(struct{ io.Writer }{sum}, struct{ io.Reader }{file}, make([]byte, 1<<20))
		fmt.Fprintf(&out, "%s %s %d %08x\n", name, info.Mode(), info.Size(), sum.Sum32())
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func Deleting(names ...string) func(*testing.T, string) {
	return func(t *testing.T, dir string) {
		t.Helper()
		for _, name := range names {
			found, err := filepath.Glob(filepath.Join(dir, name))
			if err != nil || len(found) == 0 {
				t.Fatalf("no %s: %v", name, err)
			}
			for _, path := range found {
				if err := os.RemoveAll(path); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

// Digests lists the files under a directory, each with the SHA-256 of its contents.
func Digests(t *testing.T, dir string) string {
	t.Helper()
	var lines []string
	err := filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil || entry.IsDir() || entry.Type() == os.ModeSocket {
			return err
		}
		content, err := os.ReadFile(path)
		lines = append(lines, fmt.Sprintf("%s: %x", path, sha256.Sum256(content)))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return expect.JoinLines(lines)
}
