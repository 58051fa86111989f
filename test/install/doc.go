// Package install tests ClaudeFS as an administrator meets it: the commands of the README and of the
// manual's first cluster, the packages, and "go install".
//
// Each test runs a script from testdata in a sandbox with its own root file system, network and
// processes, so the machine is left unchanged. The tests need root, and run only in
// "make acceptance" or "make install-test", which first download the packaging tool.
package install
