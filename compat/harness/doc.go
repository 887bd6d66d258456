// Package harness runs etcd and Quorate side by side, so that tests can compare their responses.
//
// The package builds the etcd binaries from the Go modules pinned in go.mod, starts members on free loopback ports,
// waits until they respond (never for a fixed time), captures their logs and stops them by process ID. etcd runs with
// its internal consistency checks enabled (ETCD_VERIFY).
package harness
