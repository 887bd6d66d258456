// Package chart tests the Helm chart in deploy/helm.
//
// The tests imitate the parts of Kubernetes that the chart relies on: Helm's hooks, the StatefulSet controller, the
// kubelet and cluster DNS. Each rendered pod runs as a process with its own root directory, user and network
// namespace. The tests need root, helm and the release archive in the directory QUORATE_ARTIFACTS.
//
// The build tag "chart" selects the tests that CI runs. The tags "chart,full" add the long ones, and those that need
// kube-apiserver. Package kubelet runs the chart in a real cluster.
package chart
