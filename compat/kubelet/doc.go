// Package kubelet runs the release's images and chart under real kubelets, with the commands of the manual.
//
// The tests need the build tag "kubelet", and the files of a release in the directory QUORATE_ARTIFACTS. By default,
// they start their own clusters (labs) with the scripts in lab/, which need root.
//
//	COMPAT_KUBECONFIG  a kubeconfig of a disposable cluster, which TestChart then uses instead of a lab
//	COMPAT_LOAD_IMAGE  the command that gives that cluster's nodes the image archive in its last argument
//	COMPAT_KEEP_LAB    if set, a lab stays up, and the next run continues with it
//
// The tests never read KUBECONFIG or the user's own kubeconfig.
package kubelet
