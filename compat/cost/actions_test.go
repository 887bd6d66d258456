package cost

import (
	"errors"
	"net"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/protobuf/proto"
)

// action prepares a call of a method, counts the call with session.count, and cleans up so that it can run again.
type action func(s *session, method string)

func byUser(request proto.Message) action {
	return func(s *session, method string) { s.count(func() { s.app.call(method, request) }) }
}

func byRoot(request proto.Message) action {
	return func(s *session, method string) { s.count(func() { s.root.call(method, request) }) }
}

func firstResponse(request proto.Message) action {
	return func(s *session, method string) { s.count(func() { s.app.start(method, request).close() }) }
}

func wholeStream(request proto.Message) action {
	return func(s *session, method string) { s.count(func() { s.root.start(method, request).readToEnd() }) }
}

// after prepares an action with a call that is not counted.
func after(preparation string, request proto.Message, run action) action {
	return func(s *session, method string) {
		s.root.call(preparation, request)
		run(s, method)
	}
}

// then cleans up with a call that is not counted.
func (run action) then(cleanup string, request proto.Message) action {
	return func(s *session, method string) {
		run(s, method)
		s.root.call(cleanup, request)
	}
}

func first(target pb.RangeRequest_SortTarget, order pb.RangeRequest_SortOrder) action {
	return byUser(queue(&pb.RangeRequest{Limit: 1, SortTarget: target, SortOrder: order}))
}

func readEarlyRevision(s *session, method string) {
	byUser(&pb.RangeRequest{Key: []byte("/h"), RangeEnd: end("/k/"), Revision: s.early})(s, method)
}

func compareValues(result pb.Compare_CompareResult) action {
	return byUser(&pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("/k/"), RangeEnd: end("/k/"),
		Target: pb.Compare_VALUE, Result: result, TargetUnion: &pb.Compare_Value{Value: []byte("other")}}}})
}

// newKeys creates as many keys as the request has operations, and returns their prefix.
func (s *session) newKeys(lease int64) string {
	prefix := s.unusedPrefix()
	s.putKeys(prefix, 0, s.n, lease)
	return prefix
}

func (s *session) discardNewKeys() {
	s.app.call("DeleteRange", deletion("/new/"))
	s.compact(s.write("/hot"))
}

func deleteKeys(s *session, method string) {
	request := deletion(s.newKeys(0))
	request.PrevKv = true
	byUser(request)(s, method)
}

func compareAndRead(s *session, method string) {
	txn := batch(s.newKeys(0), 0, s.n, func(key string) proto.Message { return &pb.RangeRequest{Key: []byte(key)} })
	for _, op := range txn.Success {
		txn.Compare = append(txn.Compare, &pb.Compare{Key: op.GetRequestRange().Key, Result: pb.Compare_GREATER})
	}
	byUser(txn)(s, method)
}

func nestedWrites(s *session, method string) {
	byUser(batch(s.unusedPrefix(), 0, s.n, func(key string) proto.Message {
		return &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte(key)}}, Success: ops(put(key, 0)), Failure: ops(deletion(key + "/"))}
	}))(s, method)
}

func deleteAndKeepValues(s *session, method string) {
	txn := batch(s.unusedPrefix(), 0, s.n, func(key string) proto.Message { return deletion(key + "/") })
	puts := batch(s.newKeys(0), 0, s.n, func(key string) proto.Message { return &pb.PutRequest{Key: []byte(key), IgnoreValue: true} })
	txn.Success = append(txn.Success, puts.Success...)
	byUser(txn)(s, method)
}

// compact removes n deleted keys. Once the columns are filled, it must keep their history, and advances by one revision.
func compact(s *session, _ string) {
	revision := s.compacted + 1
	if s.early == 0 {
		s.discardNewKeys()
		s.app.call("DeleteRange", deletion(s.newKeys(0)))
		revision = s.write("/hot")
	}
	s.count(func() { s.compact(revision) })
}

func revokeLease(s *session, method string) {
	s.app.call("LeaseGrant", grant(spareLease))
	s.newKeys(spareLease)
	byUser(&pb.LeaseRevokeRequest{ID: spareLease})(s, method)
}

func putToWatchers(s *session, method string) {
	stream := s.app.open("Watch")
	defer stream.close()
	stream.watch(0, s.n, 0, func(int) *pb.WatchRequest { return watcher("/hot", 0, 0) })
	s.count(func() {
		s.app.call(method, put("/hot", 0))
		stream.watch(0, 0, s.n, nil)
	})
}

func createAndCancelWatchers(s *session, method string) {
	stream := s.app.open(method)
	defer stream.close()
	s.count(func() {
		stream.watch(1, s.n+1, 0, func(id int) *pb.WatchRequest { return watcher(numbered("/w/", id), id, 0) })
		stream.watch(1, s.n+1, 0, cancellation)
	})
}

// resumeWatchers starts n watchers that have each missed one of n revisions.
func resumeWatchers(s *session, method string) {
	prefix, start, stream := s.unusedPrefix(), s.write("/hot"), s.app.open(method)
	defer stream.close()
	s.app.callEach("Put", 0, s.n, func(i int) proto.Message { return put(numbered(prefix, i), 0) })
	s.count(func() {
		stream.watch(0, s.n, s.n, func(i int) *pb.WatchRequest { return watcher(numbered(prefix, i), 0, start) })
	})
}

func requestProgress(s *session, _ string) { s.count(func() { s.watching.watch(0, 1, 0, progress) }) }

func watchQuietKey(s *session, method string) {
	stream := s.app.open(method)
	defer stream.close()
	s.count(func() { stream.watch(0, 1, 1, func(int) *pb.WatchRequest { return watcher("/quiet", 0, s.early) }) })
}

func (s *session) campaign() *v3electionpb.LeaderKey {
	var response v3electionpb.CampaignResponse
	check(s.t, s.app.try("Campaign", &v3electionpb.CampaignRequest{Name: freeLock.Name, Lease: largeLease}, &response))
	return response.Leader
}

func proclaim(s *session, method string) {
	leader := s.campaign()
	byUser(&v3electionpb.ProclaimRequest{Leader: leader}).then("Resign", &v3electionpb.ResignRequest{Leader: leader})(s, method)
}

func resign(s *session, method string) {
	byUser(&v3electionpb.ResignRequest{Leader: s.campaign()})(s, method)
}

func onNewConnection(s *session, method string) {
	s.count(func() {
		c := s.connect()
		c.token = s.root.token
		c.call(method, fields())
		check(s.t, c.conn.Close())
	})
}

func moveLeader(s *session, method string) {
	var status pb.StatusResponse
	check(s.t, s.root.try("Status", fields(), &status))
	byRoot(&pb.MoveLeaderRequest{TargetID: status.Leader})(s, method)
}

// step makes one call of a sequence as root, and counts it if the row is about its method.
func (s *session) step(counted, method string, request, response proto.Message) (err error) {
	if method != counted {
		return s.root.try(method, request, response)
	}
	s.count(func() { err = s.root.try(method, request, response) })
	return err
}

// changeLearner adds and removes a learner that never answers.
func changeLearner(s *session, method string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(s.t, err)
	s.t.Cleanup(func() { _ = listener.Close() })
	urls := []string{"http://" + listener.Addr().String()}
	var added pb.MemberAddResponse
	check(s.t, s.step(method, "MemberAdd", &pb.MemberAddRequest{PeerURLs: urls, IsLearner: true}, &added))
	id := added.Member.ID
	switch method {
	case "MemberUpdate":
		byRoot(&pb.MemberUpdateRequest{ID: id, PeerURLs: urls})(s, method)
	case "MemberPromote":
		if err := s.step(method, method, &pb.MemberPromoteRequest{ID: id}, fields()); !errors.Is(err, rpctypes.ErrGRPCLearnerNotReady) {
			s.t.Fatalf("promoting a silent learner: %v", err)
		}
	}
	check(s.t, s.step(method, "MemberRemove", &pb.MemberRemoveRequest{ID: id}, fields()))
}

func toggleAuth(s *session, method string) {
	check(s.t, s.step(method, "AuthDisable", fields(), fields()))
	check(s.t, s.step(method, "AuthEnable", fields(), fields()))
	s.logIn()
}
