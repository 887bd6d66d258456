package checker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A Report is the result of one check.
type Report struct {
	// Violations are the guarantees that the cluster has broken so far. They are never withdrawn.
	Violations []string
	// Obstacle is the reason why the check is incomplete, such as a member that is down. A later check may succeed.
	Obstacle string

	Voters, Learners map[string]uint64 // the member IDs by name
	Revision         int64             // the writes up to this revision were checked

	Writes, Events, Leases, Renewals int
	LongestPause                     time.Duration
}

// Check makes a write, and then compares the keys of every member with the acknowledged writes and the events.
func (c *Checker) Check() Report {
	report := Report{Voters: map[string]uint64{}, Learners: map[string]uint64{}}
	if err := c.checkMembers(&report); err != nil {
		report.Obstacle = err.Error()
	}
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()
	report.Violations = slices.Clone(c.ledger.violations)
	report.Writes, report.Events = len(c.ledger.acknowledged), len(c.ledger.watched)
	report.Leases, report.Renewals = leaseCount, int(c.renewals.Load())
	report.LongestPause = time.Duration(c.longestPause.Load()).Round(10 * time.Millisecond)
	return report
}

func (c *Checker) checkMembers(report *Report) (err error) {
	if err = c.put(fmt.Sprint("check", time.Now().UnixNano())); err != nil {
		return fmt.Errorf("cannot write: %w", err)
	}
	if report.Revision, err = c.ledger.horizon(); err != nil {
		return err
	}
	list, err := within(func(ctx context.Context) (*clientv3.MemberListResponse, error) { return c.client.MemberList(ctx) })
	if err != nil {
		return fmt.Errorf("cannot list the members: %w", err)
	}
	isWatchBehind := !c.ledger.hasWatched(report.Revision)
	for _, member := range list.Members {
		stored, err := c.read(member)
		if err != nil {
			return fmt.Errorf("cannot read from the member %x %q: %w", member.ID, member.Name, err)
		}
		c.ledger.compare(member.Name, stored, report.Revision)
		if member.IsLearner {
			report.Learners[member.Name] = member.ID
		} else {
			report.Voters[member.Name] = member.ID
		}
	}
	if isWatchBehind {
		return fmt.Errorf("the watch has not reached revision %d", report.Revision)
	}
	return nil
}

// read returns the checker's keys on one member. A key with a wrong value is left out.
func (c *Checker) read(member *pb.Member) (revisions, error) {
	config := c.config
	config.Endpoints = member.ClientURLs
	client, err := clientv3.New(config)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	response, err := within(func(ctx context.Context) (*clientv3.GetResponse, error) {
		return client.Get(ctx, c.prefix, clientv3.WithPrefix())
	})
	if err != nil {
		return nil, err
	}
	if response.Header.MemberId != member.ID {
		return nil, errors.New("another member has its address")
	}
	stored := revisions{}
	for _, kv := range response.Kvs {
		if string(kv.Value) == string(kv.Key) {
			stored[string(kv.Key)] = kv.ModRevision
		}
	}
	return stored, nil
}
