// Package mount tests the mount daemon: its life cycle, takeovers, locks and passthrough.
package mount
