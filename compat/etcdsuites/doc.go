// Package etcdsuites runs the packages common, e2e and robustness of etcd's own test module, unmodified, on Quorate under
// the names etcd, etcdctl and etcdutl. The module has the version that go.mod pins.
//
//	suites_test.go     which tests run, and which are left out
//	suite_test.go      builds a suite, and runs one of its tests
//	namespace_test.go  the process that surrounds a test in its network namespace
//	verdict_test.go    judges the output of a test
package etcdsuites
