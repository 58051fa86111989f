// Package simfs is an in-memory file system that loses unsynced changes in a power cut.
//
//	fsys := simfs.New("/machine-1", 1<<30)
//	hostfs.Mount("/machine-1", fsys)
//	...
//	hostfs.Mount("/machine-1", fsys.AfterPowerCut(rng))
//
// It promises what a journaling file system does, and no more:
//
//   - Syncing a file makes its content and size durable, but not its name.
//   - Changes to names are atomic and become durable in order. Syncing a directory makes its own
//     changes durable, and with them all earlier ones.
//   - A power cut keeps any subset of the overwritten sectors, a prefix of the appended bytes, and
//     a prefix of the changes to names.
package simfs
