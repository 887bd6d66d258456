package harness

import (
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// hashKV is an answer of HashKV, with what decides whether it is comparable.
type hashKV struct {
	hash                uint32
	compacted, revision int64
	hasKeys             bool
}

// differs is the product's rule (crates/core/base/src/hash_kv.rs): two hashes must be equal if they cover the same
// revisions after the same compaction, unless a compaction has happened and no key exists.
func (h hashKV) differs(other hashKV) bool {
	isUnambiguous := h.hasKeys || other.hasKeys || h.compacted <= 0
	return max(0, h.compacted) == max(0, other.compacted) && h.revision == other.revision && isUnambiguous &&
		h.hash != other.hash
}

func isCompacted(err error) bool {
	return err != nil && strings.Contains(err.Error(), "has been compacted")
}

// compactRevision returns the revision of a member's last compaction, which must not be above the given revision.
func compactRevision(ctx context.Context, conn *grpc.ClientConn, revision int64) (int64, error) {
	// At the revision of a compaction, HashKV may answer with the compaction before it.
	before := &pb.RangeRequest{Key: []byte{0}, Revision: revision - 1, Serializable: true}
	if _, err := pb.NewKVClient(conn).Range(ctx, before); isCompacted(err) {
		return revision, nil
	}
	hash, err := pb.NewMaintenanceClient(conn).HashKV(ctx, &pb.HashKVRequest{Revision: revision})
	return hash.GetCompactRevision(), err
}

// hashesAtCompaction returns the answers that may come from a member's cache: for the revision of the last compaction,
// and for 0, which is the only way past the cache if nothing was written since.
func hashesAtCompaction(ctx context.Context, conn *grpc.ClientConn, compacted int64) ([]hashKV, error) {
	var hashes []hashKV
	for _, at := range []int64{compacted, 0} {
		answer, err := pb.NewMaintenanceClient(conn).HashKV(ctx, &pb.HashKVRequest{Revision: at})
		if isCompacted(err) {
			continue // etcd before 3.6 refuses the revision of a compaction whose hash it has not cached
		} else if err != nil {
			return nil, fmt.Errorf("HashKV at %d: %w", at, err)
		}
		if at == 0 && answer.CompactRevision == compacted {
			at = answer.Header.Revision
		}
		count, err := pb.NewKVClient(conn).Range(ctx,
			&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: at, CountOnly: true, Serializable: true})
		if err != nil {
			return nil, err
		}
		hashes = append(hashes, hashKV{answer.Hash, answer.CompactRevision, at, count.Count > 0})
	}
	return hashes, nil
}
