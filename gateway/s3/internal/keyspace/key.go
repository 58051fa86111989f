package keyspace

import (
	"strings"

	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
)

// MaxKeyBytes is S3's limit on the length of a key.
const MaxKeyBytes = 1024

// UploadsDirName is the directory in which a bucket that is a volume keeps its unfinished uploads.
// No key leads into it.
const UploadsDirName = ".cfs-s3-uploads"

// CheckKey returns an S3 error unless key is a path that names one place inside a bucket. It may
// end with a slash. Keys are never normalized, because two keys must not name the same file.
func CheckKey(key string) error {
	if len(key) > MaxKeyBytes {
		return s3err.GetKeyTooLongErr(int64(len(key)), MaxKeyBytes)
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(key, "/"), "/") {
		switch {
		case name == "":
			return BadRequest("InvalidArgument", "A key must not be empty, start with a slash or contain two slashes in a row.")
		case name == "." || name == "..":
			return BadRequest("InvalidArgument", "A key must not contain the path component '%s'.", name)
		case strings.Contains(name, "\x00"):
			return BadRequest("InvalidArgument", "A key must not contain a NUL byte.")
		case len(name) > cfs.MaxName:
			return s3err.GetKeyTooLongErr(int64(len(name)), cfs.MaxName)
		}
	}
	return nil
}

// CheckNewKey is like CheckKey for a key that is about to be written. It reserves UploadsDirName,
// and the name of the snapshot directory, because a real entry of that name would prevent
// snapshots.
func CheckNewKey(key string) error {
	for name := range strings.SplitSeq(key, "/") {
		if name == cfs.SnapshotsDirName || name == UploadsDirName {
			return BadRequest("InvalidArgument", "The path component '%s' is reserved.", name)
		}
	}
	return CheckKey(key)
}

// IsDirKey reports whether key names a directory marker.
func IsDirKey(key string) bool { return strings.HasSuffix(key, "/") }

// splitKey returns the directories on the path of a valid key, and its last component.
func splitKey(key string) (dirs []string, name string) {
	names := strings.Split(strings.TrimSuffix(key, "/"), "/")
	return names[:len(names)-1], names[len(names)-1]
}
