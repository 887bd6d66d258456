// Package kvop builds the requests and the transaction operations of the KV service.
package kvop

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func Put(key, value string) *pb.RequestOp {
	return PutOp(&pb.PutRequest{Key: []byte(key), Value: []byte(value)})
}

func PutOp(q *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: q}}
}

func Get(key string) *pb.RequestOp { return RangeOp(&pb.RangeRequest{Key: []byte(key)}) }

func RangeOp(q *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: q}}
}

func Del(key, end string) *pb.RequestOp {
	return DelOp(&pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)})
}

func DelOp(q *pb.DeleteRangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: q}}
}

func Sub(q *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: q}}
}

func Then(ops ...*pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Success: ops} }

// Never returns a comparison that is always false: it requires a key that no case writes.
func Never() *pb.Compare {
	return &pb.Compare{Key: []byte("never-written"), Target: pb.Compare_CREATE, Result: pb.Compare_GREATER,
		TargetUnion: &pb.Compare_CreateRevision{CreateRevision: 0}}
}

// Operand returns a comparison of the target with a number, or with a text if the target is VALUE.
func Operand(target pb.Compare_CompareTarget, n int64, value string) *pb.Compare {
	m := &pb.Compare{Target: target}
	switch target {
	case pb.Compare_VERSION:
		m.TargetUnion = &pb.Compare_Version{Version: n}
	case pb.Compare_CREATE:
		m.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: n}
	case pb.Compare_MOD:
		m.TargetUnion = &pb.Compare_ModRevision{ModRevision: n}
	case pb.Compare_VALUE:
		m.TargetUnion = &pb.Compare_Value{Value: []byte(value)}
	case pb.Compare_LEASE:
		m.TargetUnion = &pb.Compare_Lease{Lease: n}
	}
	return m
}

var Zero = []byte{0}

// All makes a range request cover every key.
func All(q *pb.RangeRequest) *pb.RangeRequest {
	q.Key, q.RangeEnd = Zero, Zero
	return q
}
