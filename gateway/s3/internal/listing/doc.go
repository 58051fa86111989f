// Package listing lists the keys of a bucket in S3's order.
//
//	l := listing.New(fs, ownerID)
//	result, err := l.ListObjectsV2(keyspace.WithCred(ctx, user), input)
//
// Keys sort by their bytes, so a directory sorts as if its name ended with a slash: "a-b", "a.txt",
// "a/x", "a0". The cluster returns a directory's entries in name order, starting at any name. The
// walk starts at the marker in each directory on the marker's path, and holds a subdirectory back
// until the names have passed its key. The cost of a page therefore does not depend on the size of
// the directories.
//
// Every directory is a common prefix, even an empty one. Names that cannot be keys, and the
// contents of subdirectories that the caller may not list, are left out.
package listing
