// Package clitest checks a binary's flags and --json fields against the golden lists of package
// compat, whose documentation says how to update them. It also checks the examples in the packaged
// configuration files.
package clitest
