package cost

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

const password = "secret"

func numbered(prefix string, i int) string { return fmt.Sprintf("%s%07d", prefix, i) }

func end(prefix string) []byte { return []byte(clientv3.GetPrefixRangeEnd(prefix)) }

func put(key string, lease int64) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(key), Value: []byte("v"), Lease: lease}
}

func deletion(prefix string) *pb.DeleteRangeRequest {
	return &pb.DeleteRangeRequest{Key: []byte(prefix), RangeEnd: end(prefix)}
}

// queue makes a request read the range that has the keys and the tombstones.
func queue(request *pb.RangeRequest) *pb.RangeRequest {
	request.Key, request.RangeEnd = []byte("/k/"), end("/k/")
	return request
}

// ops wraps requests as the operations of a transaction.
func ops(requests ...proto.Message) (all []*pb.RequestOp) {
	for _, request := range requests {
		op := &pb.RequestOp{}
		switch request := request.(type) {
		case *pb.RangeRequest:
			op.Request = &pb.RequestOp_RequestRange{RequestRange: request}
		case *pb.PutRequest:
			op.Request = &pb.RequestOp_RequestPut{RequestPut: request}
		case *pb.DeleteRangeRequest:
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: request}
		case *pb.TxnRequest:
			op.Request = &pb.RequestOp_RequestTxn{RequestTxn: request}
		}
		all = append(all, op)
	}
	return all
}

// batch is a transaction with an operation for each numbered key in [from, to).
func batch(prefix string, from, to int, operation func(key string) proto.Message) *pb.TxnRequest {
	txn := &pb.TxnRequest{}
	for i := from; i < to; i++ {
		txn.Success = append(txn.Success, ops(operation(numbered(prefix, i)))...)
	}
	return txn
}

// watcher creates a watcher of a prefix.
func watcher(prefix string, id int, start int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
		Key: []byte(prefix), RangeEnd: end(prefix), WatchId: int64(id), StartRevision: start, PrevKv: true}}}
}

func cancellation(id int) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: int64(id)}}}
}

func progress(int) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
}

func grant(lease int64) *pb.LeaseGrantRequest {
	return &pb.LeaseGrantRequest{ID: lease, TTL: 1_000_000}
}

func login(user string) *pb.AuthenticateRequest {
	return &pb.AuthenticateRequest{Name: user, Password: password}
}

// newUser has no password, because hashing one would hide all other work.
func newUser(name string) *pb.AuthUserAddRequest {
	return &pb.AuthUserAddRequest{Name: name, Options: &authpb.UserAddOptions{NoPassword: true}}
}

func permission(role, prefix string) *pb.AuthRoleGrantPermissionRequest {
	return &pb.AuthRoleGrantPermissionRequest{Name: role,
		Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte(prefix), RangeEnd: end(prefix)}}
}

// fields encodes a request of quorate.v1, which has no Go types. Its fields are given in order, from number 1.
func fields(values ...any) proto.Message {
	var wire []byte
	for i, value := range values {
		switch number := protowire.Number(i + 1); value := value.(type) {
		case string:
			wire = protowire.AppendString(protowire.AppendTag(wire, number, protowire.BytesType), value)
		case int:
			wire = protowire.AppendVarint(protowire.AppendTag(wire, number, protowire.VarintType), uint64(value))
		}
	}
	message := &emptypb.Empty{}
	message.ProtoReflect().SetUnknown(wire)
	return message
}
