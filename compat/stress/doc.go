// Package stress compares what clients experience on etcd and on Quorate under the same faults.
//
// A seed determines a schedule: settings, and episodes of overlapping conditions (schedule.go). The
// schedule is played once, on one cluster of each product (compare.go). Safety is checked for each
// seed. Availability is compared only in the totals of a batch (totals.go).
//
//	deployment.go             members, disks, network, TLS, users and proxy of one cluster
//	balancer.go               a TCP load balancer with the timings of haproxy
//	play.go, roles.go         the episodes on one cluster, and which member leads
//	faults.go, pressure.go    conditions that act on members, and conditions that clients cause
//	stops.go                  stops of the leader during a series of writes
//	power.go                  power losses, in which unsynced data is lost
//	membership.go,
//	operator.go               changes of members, and how an operator makes them
//	clients.go, watchers.go,
//	leases.go                 the clients that run all the time
//	workload.go               the reads, writes and transactions of the history
//	cases.go                  how often each case has occurred
//	measurements.go           what the clients count
//	ledger.go                 the check that no lease ends before its confirmed TTL
//	etcdleader.go             when the etcd member of a mixed cluster may have answered renewals
//	history.go                linearizability and the order of watch events
//	soak.go, plot.go          one Quorate cluster for hours, and its use of resources
package stress
