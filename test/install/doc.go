// Package install tests the packages, "go install", the commands of the README, and the commands
// that create a first cluster. One boots systemd with the packaged units.
//
// Most tests run a script from testdata in a sandbox with its own root file system, network and
// processes, so the machine is left unchanged. The tests need root, and run only in
// "make acceptance" or "make install-test", which first download the packaging tool.
package install
