package clusters

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// An RPC calls one member directly. It bypasses the Go client, which validates some requests itself and retries some
// calls.
type RPC func(context.Context, *grpc.ClientConn) error

func AddLearner(urls ...string) RPC {
	return func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewClusterClient(conn).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: urls, IsLearner: true})
		return err
	}
}

func UpdateMember(id uint64, urls ...string) RPC {
	return func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewClusterClient(conn).MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: id, PeerURLs: urls})
		return err
	}
}
