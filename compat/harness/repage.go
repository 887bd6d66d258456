package harness

import (
	"os"

	bolt "go.etcd.io/bbolt"
)

// Repage rewrites a database with another page size. It also stores the freelist in the file, which etcd does not do on
// Linux.
func Repage(file string, pageSize int) error {
	from, err := bolt.Open(file, 0o600, &bolt.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := bolt.Open(file+".repaged", 0o600, &bolt.Options{PageSize: pageSize})
	if err != nil {
		return err
	}
	if err := bolt.Compact(to, from, 1<<20); err != nil {
		return err
	}
	if err := to.Close(); err != nil {
		return err
	}
	return os.Rename(file+".repaged", file)
}
