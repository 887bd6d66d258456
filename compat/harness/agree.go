package harness

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	mvccpb "go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
)

// ReadMax is the timeout for reading all data of a member.
const ReadMax = 2 * time.Minute

// Event is one change of a key.
type Event struct {
	Revision   int64
	Deleted    bool
	Key, Value string
	Lease      int64
	Version    int64
}

// hashesMax limits the number of revisions at which members compare their hashes, except in a full-size run. The last
// hash covers the rows of all earlier revisions.
const hashesMax = 10

// Agree waits until all running members have applied the same entries, and requires equal HashKV at up to n revisions,
// and equal keys, leases and members. It returns the revision. No client may write meanwhile.
func (c *Cluster) Agree(n int) int64 {
	c.t.Helper()
	revision := c.Settle()
	if !Full() {
		n = min(n, hashesMax)
	}
	var first string
	var seen []hashKV
	for i, m := range c.Running() {
		text, hashes, err := m.describeState(revision, n)
		if err != nil {
			c.t.Fatalf("%s %s: %v\n%s", m.Name, m.Kind, err, m.LogTail(12))
		}
		for _, hash := range hashes {
			if at := slices.IndexFunc(seen, hash.differs); at >= 0 {
				c.t.Errorf("%s (%s) has the hash %+v, and another answer was %+v", m.Name, m.Kind, hash, seen[at])
			}
			seen = append(seen, hash)
		}
		if i == 0 {
			first = text
			continue
		}
		if text != first {
			c.t.Errorf("%s and %s (%s and %s) differ at revision %d:\n%s", c.Running()[0].Name, m.Name,
				c.Running()[0].Kind, m.Kind, revision, firstDifference(first, text))
		}
	}
	c.agreeOnRest()
	return revision
}

// restAttemptsMax bounds how often leases, members and alarms are compared. They have no revision at which
// to read them, so a lease may expire between the requests to two members.
const restAttemptsMax = 5

// agreeOnRest requires that all running voters have the same leases, members and alarms.
func (c *Cluster) agreeOnRest() {
	c.t.Helper()
	difference := c.restDifference()
	for attempt := 1; difference != "" && attempt < restAttemptsMax; attempt++ {
		c.Settle()
		difference = c.restDifference()
	}
	if difference != "" {
		c.t.Error(difference)
	}
}

func (c *Cluster) restDifference() string {
	var first *Member
	var expected string
	for _, m := range c.Running() {
		if status, err := m.Status(); err == nil && status.IsLearner {
			continue
		}
		var text strings.Builder
		if err := m.describeRest(&text); err != nil {
			return fmt.Sprintf("%s %s: %v\n%s", m.Name, m.Kind, err, m.LogTail(12))
		}
		if first == nil {
			first, expected = m, text.String()
		} else if text.String() != expected {
			return fmt.Sprintf("%s and %s (%s and %s) differ:\n%s", first.Name, m.Name, first.Kind, m.Kind,
				firstDifference(expected, text.String()))
		}
	}
	return ""
}

func firstDifference(a, b string) string {
	left, right := strings.Split(a, "\n"), strings.Split(b, "\n")
	var text strings.Builder
	shown := 0
	for i := range max(len(left), len(right)) {
		var l, r string
		if i < len(left) {
			l = left[i]
		}
		if i < len(right) {
			r = right[i]
		}
		if l != r {
			fmt.Fprintf(&text, "< %.300s\n> %.300s\n", l, r)
			if shown++; shown == 8 {
				break
			}
		}
	}
	return text.String()
}

// describeState describes the data of one member, read from its local state. It also returns the hashes that may be
// cached, which are equal only if they are comparable.
func (m *Member) describeState(revision int64, n int) (string, []hashKV, error) {
	conn, err := m.shared()
	if err != nil {
		return "", nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), ReadMax)
	defer cancel()
	kv, maint := pb.NewKVClient(conn), pb.NewMaintenanceClient(conn)
	var text strings.Builder
	compacted, err := compactRevision(ctx, conn, revision)
	if err != nil {
		return "", nil, err
	}
	fmt.Fprintf(&text, "revision %d compacted %d\n", revision, compacted)
	from := max(1, compacted+1)
	step := max(1, (revision-from)/int64(max(1, n)))
	for at := revision; at >= from; at -= step {
		hash, err := maint.HashKV(ctx, &pb.HashKVRequest{Revision: at})
		if err != nil {
			return "", nil, fmt.Errorf("HashKV at %d: %w", at, err)
		}
		fmt.Fprintf(&text, "hash at %d: %d\n", at, hash.Hash)
	}
	everything, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Serializable: true})
	if err != nil {
		return "", nil, err
	}
	normal := &Normal{}
	for _, one := range everything.Kvs {
		fmt.Fprintln(&text, normal.Message(one))
	}
	if compacted <= 0 {
		return text.String(), nil, nil
	}
	hashes, err := hashesAtCompaction(ctx, conn, compacted)
	return text.String(), hashes, err
}

// describeRest describes the leases, members and alarms.
func (m *Member) describeRest(text *strings.Builder) error {
	conn, err := m.shared()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), ReadMax)
	defer cancel()
	leases, err := pb.NewLeaseClient(conn).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
	if err != nil {
		return err
	}
	var ids []int64
	for _, one := range leases.Leases {
		ids = append(ids, one.ID)
	}
	slices.Sort(ids)
	fmt.Fprintln(text, "leases", ids)
	members, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
	if err != nil {
		return err
	}
	sort.Slice(members.Members, func(i, j int) bool { return members.Members[i].ID < members.Members[j].ID })
	for _, one := range members.Members {
		fmt.Fprintln(text, (&Normal{}).Message(one))
	}
	alarms, err := pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{})
	if err != nil {
		return err
	}
	var raised []string
	for _, alarm := range alarms.Alarms {
		raised = append(raised, (&Normal{}).Message(alarm))
	}
	slices.Sort(raised) // etcd lists them in the order of a map
	fmt.Fprintln(text, "alarms", raised)
	return nil
}

// History returns the events that a watcher receives from the member, from the first revision that is not compacted up
// to the given revision.
func (m *Member) History(to int64) ([]Event, error) {
	conn, err := m.Dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return HistoryOver(conn, to)
}

// HistoryOver is like History, for the member behind the given connection.
func HistoryOver(conn *grpc.ClientConn, to int64) ([]Event, error) {
	ctx, cancel := context.WithTimeout(context.Background(), ReadMax)
	defer cancel()
	compacted, err := compactRevision(ctx, conn, to)
	if err != nil {
		return nil, err
	}
	from := max(1, compacted+1)
	if to < max(2, from) { // revision 1 is the empty store
		return nil, nil
	}
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: from}},
	}); err != nil {
		return nil, err
	}
	var events []Event
	for last := int64(0); last < to; {
		p, err := stream.Recv()
		if err != nil {
			return nil, fmt.Errorf("after %d events, at revision %d of %d: %w", len(events), last, to, err)
		}
		if p.Canceled {
			return nil, fmt.Errorf("the watch was cancelled: %s", p.CancelReason)
		}
		for i, e := range p.Events {
			if e.Kv.ModRevision < last || i == 0 && e.Kv.ModRevision == last {
				return nil, fmt.Errorf("revision %d came after %d", e.Kv.ModRevision, last)
			}
			if last = e.Kv.ModRevision; last <= to {
				events = append(events, Event{last, e.Type == mvccpb.DELETE, string(e.Kv.Key),
					string(e.Kv.Value), e.Kv.Lease, e.Kv.Version})
			}
		}
	}
	return events, nil
}

// SameHistory requires that all running members have the same history up to a revision, and returns that history.
func (c *Cluster) SameHistory(to int64) []Event {
	c.t.Helper()
	var first []Event
	for i, m := range c.Running() {
		if status, err := m.Status(); err == nil && status.IsLearner {
			continue
		}
		events, err := m.History(to)
		if err != nil {
			c.t.Fatalf("history of %s %s: %v", m.Name, m.Kind, err)
		}
		if i == 0 {
			first = events
			continue
		}
		if !slices.Equal(first, events) {
			at := 0
			for at < min(len(first), len(events)) && first[at] == events[at] {
				at++
			}
			c.t.Errorf("the histories of %s and %s (%s and %s) differ from event %d of %d and %d on:\n%s%s",
				c.Running()[0].Name, m.Name, c.Running()[0].Kind, m.Kind, at, len(first), len(events),
				some("<", first[at:]), some(">", events[at:]))
		}
	}
	return first
}

func some(mark string, events []Event) string {
	var text strings.Builder
	for _, e := range events[:min(4, len(events))] {
		fmt.Fprintf(&text, "%s %d %q=%.40q deleted %v lease %d\n", mark, e.Revision, e.Key, e.Value, e.Deleted, e.Lease)
	}
	return text.String()
}
