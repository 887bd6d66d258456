// Package stress compares what clients experience on etcd and on Quorate under the same faults.
//
// A seed determines a schedule: settings, and episodes of overlapping conditions (schedule.go). A
// round plays the schedule on two clusters of etcd and one of Quorate (compare.go). The clusters run at
// the same time and begin each episode together, so other load on the machine affects all of them.
// The difference between the two etcd clusters gives the tolerance (verdict.go).
//
//	deployment.go             members, disks, network, TLS, users and proxy of one cluster
//	play.go, roles.go         the episodes on one cluster, and which member leads
//	faults.go, pressure.go    conditions that act on members, and conditions that clients cause
//	stops.go                  stops of the leader during a series of writes, and a false sign of its death
//	clients.go, watchers.go,
//	leases.go                 the clients that run all the time
//	measurements.go           what the clients count
//	totals.go                 the results of all schedules by condition, and the limits for their elections
//	history.go                linearizability and the order of watch events
//	soak.go, plot.go          one Quorate cluster for hours, and its use of resources
package stress
