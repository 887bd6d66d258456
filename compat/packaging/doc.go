// Package packaging installs the artifacts of `cargo xtask release` outside the checkout and runs
// them.
//
// The tests need root, and find the artifacts in the directory that QUORATE_ARTIFACTS names. The
// build tag "packaging" selects the tests of CI; adding the tag "full" selects all of them.
// docs/internals/releasing.md has the commands.
package packaging
