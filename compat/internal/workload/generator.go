// Package workload generates random requests, and compares their results and the resulting state between servers.
package workload

import (
	"fmt"
	"math/rand"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"quorate/compat/internal/kvop"
)

// generator creates random requests from a seed. It tracks the servers' revision, so that it can request past, current
// and future revisions.
type generator struct {
	*rand.Rand
	Revision, Compacted int64   // as of the last response
	compactions         []int64 // the revisions of all compactions so far
	isCompacting        bool    // the last compaction may not have finished
	leases              []int64 // granted so far, some revoked
	Next                int64
}

func NewGenerator(seed int64) *generator {
	return &generator{Rand: rand.New(rand.NewSource(seed)), Next: 1000}
}

// Chance is true in one of n cases.
func (g *generator) Chance(n int) bool { return g.Intn(n) == 0 }

// Key returns one of 80 keys under eight prefixes, or rarely an unusual key.
func (g *generator) Key() []byte {
	if g.Chance(50) {
		return [][]byte{{0}, {0xff}, {0xff, 0xff}, {'a', 0}, []byte("a")}[g.Intn(5)]
	}
	return fmt.Appendf(nil, "%c/%d", 'a'+g.Intn(8), g.Intn(10))
}

// Interval returns a random key and range end, covering every kind of range.
func (g *generator) Interval() (key, end []byte) {
	switch g.Intn(10) {
	case 0:
		return kvop.Zero, kvop.Zero
	case 1:
		return g.Key(), kvop.Zero
	case 2, 3, 4: // a prefix: ten keys
		p := byte('a' + g.Intn(8))
		return []byte{p, '/'}, []byte{p, '0'}
	case 5, 6: // between two keys, perhaps empty
		return g.Key(), g.Key()
	default:
		return g.Key(), nil
	}
}

func (g *generator) Value() []byte {
	n := g.Intn(40)
	if g.Chance(30) {
		n = g.Intn(12000)
	}
	value := make([]byte, n)
	for i := range value {
		value[i] = byte('a' + g.Intn(26))
	}
	return value
}

// lease returns no lease, a granted lease, or rarely a lease that never existed.
func (g *generator) lease() int64 {
	switch {
	case g.Chance(40):
		return 7
	case len(g.leases) > 0 && g.Chance(3):
		return g.leases[g.Intn(len(g.leases))]
	}
	return 0
}

// past returns a revision that is usually readable, and sometimes compacted or in the future.
func (g *generator) past() int64 {
	switch g.Intn(12) {
	case 0:
		return g.Revision + int64(g.Intn(3))
	case 1:
		return max(0, g.Compacted-1)
	case 2:
		return g.Compacted
	}
	return g.Compacted + g.Int63n(max(1, g.Revision-g.Compacted+1))
}

func (g *generator) put() *pb.PutRequest {
	q := &pb.PutRequest{Key: g.Key(), Value: g.Value(), Lease: g.lease(), PrevKv: g.Chance(3)}
	if g.Chance(15) {
		q.IgnoreValue, q.Value = true, nil
	}
	if g.Chance(15) {
		q.IgnoreLease, q.Lease = true, 0
	}
	return q
}

func (g *generator) Del() *pb.DeleteRangeRequest {
	q := &pb.DeleteRangeRequest{PrevKv: g.Chance(2)}
	q.Key, q.RangeEnd = g.Interval()
	if len(q.RangeEnd) == 1 && g.Chance(2) {
		q.RangeEnd = nil // empty the store only rarely
	}
	return q
}

func (g *generator) read() *pb.RangeRequest {
	q := &pb.RangeRequest{Serializable: g.Chance(4), KeysOnly: g.Chance(5), CountOnly: g.Chance(8)}
	q.Key, q.RangeEnd = g.Interval()
	if g.Chance(3) {
		q.Limit = int64(g.Intn(8))
	}
	if g.Chance(3) {
		q.Revision = g.past()
	}
	if g.Chance(10) {
		q.MinModRevision, q.MaxModRevision = g.past(), g.past()
	}
	if g.Chance(10) {
		q.MinCreateRevision, q.MaxCreateRevision = g.past(), g.past()
	}
	if g.Chance(4) { // at most twelve keys: with more, etcd's sort order for ties is unspecified
		p := byte('a' + g.Intn(8))
		q.Key, q.RangeEnd = []byte{p, '/'}, []byte{p, '0'}
		q.SortOrder = pb.RangeRequest_SortOrder(g.Intn(3))
		q.SortTarget = pb.RangeRequest_SortTarget(g.Intn(5))
	}
	return q
}

func (g *generator) compare() *pb.Compare {
	key := g.Key()
	m := kvop.Operand(pb.Compare_CompareTarget(g.Intn(5)), 0, "")
	switch u := m.TargetUnion.(type) {
	case *pb.Compare_Version:
		u.Version = int64(g.Intn(4))
	case *pb.Compare_CreateRevision:
		u.CreateRevision = g.past()
	case *pb.Compare_ModRevision:
		u.ModRevision = g.past()
	case *pb.Compare_Value:
		u.Value = g.Value()
	case *pb.Compare_Lease:
		u.Lease = g.lease()
	}
	m.Key, m.Result = key, pb.Compare_CompareResult(g.Intn(4))
	if g.Chance(4) {
		m.Key, m.RangeEnd = g.Interval()
	}
	return m
}

// txn returns a random transaction. etcd 3.7.1 does not detect that an open-ended deletion overlaps a put, and crashes
// if that put keeps the deleted value or lease. A transaction therefore never has both open-ended deletions and such
// puts.
func (g *generator) txn(depth int) *pb.TxnRequest { return g.nested(depth, g.Chance(2)) }

func (g *generator) nested(depth int, fromKey bool) *pb.TxnRequest {
	q := &pb.TxnRequest{}
	for range g.Intn(3) {
		q.Compare = append(q.Compare, g.compare())
	}
	branch := func() (ops []*pb.RequestOp) {
		for range g.Intn(4) {
			switch n := g.Intn(10); {
			case n < 4:
				put := g.put()
				if fromKey {
					put.IgnoreValue, put.IgnoreLease = false, false
				}
				ops = append(ops, kvop.PutOp(put))
			case n < 6:
				del := g.Del()
				if string(del.RangeEnd) == "\x00" && !fromKey {
					del.RangeEnd = nil
				}
				ops = append(ops, kvop.DelOp(del))
			case n < 9 || depth == 0:
				ops = append(ops, kvop.RangeOp(g.read()))
			default:
				ops = append(ops, kvop.Sub(g.nested(depth-1, fromKey)))
			}
		}
		return ops
	}
	q.Success, q.Failure = branch(), branch()
	return q
}

func (g *generator) grant() *pb.LeaseGrantRequest {
	g.Next++
	g.leases = append(g.leases, g.Next)
	return &pb.LeaseGrantRequest{ID: g.Next, TTL: 50000 + int64(g.Intn(50000))}
}

func (g *generator) compaction() *pb.CompactionRequest {
	q := &pb.CompactionRequest{Revision: g.past(), Physical: !g.Chance(3)}
	if g.Chance(2) {
		q.Revision = max(g.Compacted, g.Revision-int64(g.Intn(60)))
	}
	return q
}

// hashAt is a revision to hash, which may be that of any earlier compaction.
func (g *generator) hashAt() int64 {
	if len(g.compactions) > 0 && g.Chance(6) {
		return g.compactions[g.Intn(len(g.compactions))]
	}
	return g.past()
}

// Request draws the next request.
func (g *generator) Request() proto.Message {
	switch n := g.Intn(1000); {
	case n < 400:
		return g.put()
	case n < 500:
		return g.Del()
	case n < 700:
		return g.read()
	case n < 870:
		return g.txn(2)
	case n < 900:
		return g.grant()
	case n < 920 && len(g.leases) > 0:
		return &pb.LeaseRevokeRequest{ID: g.leases[g.Intn(len(g.leases))]}
	case n < 935:
		return &pb.LeaseTimeToLiveRequest{ID: g.lease(), Keys: true}
	case n < 996:
		return &pb.HashKVRequest{Revision: g.hashAt()}
	default:
		return g.compaction()
	}
}
