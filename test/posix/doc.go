// Package posix tests POSIX semantics and cache coherence on kernel mounts.
package posix
