// Package keyspace maps S3 buckets and keys to directories and files.
//
//	b, err := keyspace.OpenBucket(keyspace.WithCred(ctx, user), fs, "photos")
//	if err != nil {
//		return keyspace.S3Error(err)
//	}
//	entry, err := b.Lookup(ctx, "2026/beach.jpg")
//
// A bucket is a directory in the root of a [vfs.FS], and a key is a path in it. An object is:
//
//   - a regular file;
//   - a relative symbolic link that leads to a regular file without leaving the bucket;
//   - a directory with a marker, which is the extended attribute [MarkerXattr]. Its key ends with a
//     slash, and it has no data.
//
// A key never passes through a link to a directory, so every object has the keys that a listing
// shows and no others.
//
// An object's ETag, checksum and part sizes are its [Digest], which the cluster deletes with any
// change to the file's data. Its headers, user metadata and tags are its [Metadata], which is
// stored in extended attributes.
//
// Functions return either an S3 error or a cfs error. [S3Error] converts both for a response.
package keyspace
