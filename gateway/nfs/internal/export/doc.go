// Package export holds what all NFS protocols of a gateway share: the exported directories, who may
// use them, the file handles that name their files, and the rules of ACCESS and of creating files.
//
// A file handle holds the inode numbers of a file and of its export's root, and a MAC under a key
// that all gateways of a cluster have. It is therefore valid on every gateway that exports the same
// directory, and after a restart. A protocol resolves the handle on every call:
//
//	o, err := table.Resolve(handle, clientAddr)
//	if err != nil {
//		return err
//	}
//	attr, err := o.FS.Lookup(ctx, o.Cred(caller), o.Ino, name)
//
// A Table is immutable and safe for concurrent use. A Registry replaces it when the exports change,
// so a call takes the current table once and uses it throughout.
package export
