// Package posixcheck holds the file system checks that both the tests in package test and cfs-dev
// run: checks of system calls on two mounts, fio jobs, and the expected results of external suites.
// It also exports the helpers that the checks are written with.
package posixcheck
