// Package test has no code. The packages below it test whole clusters, one subject each. Most of
// them start real processes and kernel mounts with test/internal/harness, and skip without root
// and /dev/fuse. See docs/dev/testing.md.
package test
