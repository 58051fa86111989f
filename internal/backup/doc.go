// Package backup reads and writes metadata backup files, and fetches them from a cluster's leader.
//
// A file is a plain [Header], an encrypted stream of bytes, and a checksum;
// docs/dev/format/backup.md has the layout. The leader produces it with a [Writer], and [Take]
// stores it:
//
//	result, err := backup.Take(ctx, callLeader, backup.Request{Path: path, Key: key})
//
// [Open] gives access to a stored file. Its checksum can be verified without the key, and its
// contents only with it:
//
//	f, err := backup.Open(path)
//	key, err := f.FindKey(ctx, masterKeys, keyFile)
//	err = f.Read(ctx, key, func(chunk []byte) error { ... })
//
// All functions use memory for a few chunks, whatever the size of the file.
package backup
