package object

import (
	"cmp"
	"context"
	"maps"
	"mime"
	"os"
	"path"
	"regexp"

	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

// contentMetadata matches the names of user metadata in which clients record a time, length or hash
// of the content, such as rclone's mtime and md5chksum, and s3cmd-attrs.
var contentMetadata = regexp.MustCompile(`(?i)(^|[^a-z]|file|source|src|orig|original)([cm]time|etag)|` +
	`modified|modification|mod[-_]?(time|date)|last[-_]?write|` +
	`md5|sha[-_]?\d|crc|adler|blake\d|xxh|(hash|sha)(es|sum)?($|[^a-z])|ch(ec)?ksum|cksum|digest|fingerprint|` +
	`(^|file|content|object|original|compressed)[-_]?(size|length)|-attrs$`)

// encodingMagic holds the first bytes of data in each content encoding that has such a signature.
var encodingMagic = map[string]string{"gzip": "\x1f\x8b", "zstd": "\x28\xb5\x2f\xfd"}

// deriveMetadata corrects the metadata of a file without a digest, which another protocol has
// written. It drops what describes earlier content, and takes a missing content type from the key.
func (src *source) deriveMetadata(ctx context.Context, b *keyspace.Bucket, key string) error {
	maps.DeleteFunc(src.User, func(name, _ string) bool { return contentMetadata.MatchString(name) })
	if src.Headers == nil {
		src.Headers = keyspace.Pairs{}
	}
	src.Headers[contentType] = cmp.Or(src.Headers[contentType], mime.TypeByExtension(path.Ext(key)))
	magic := encodingMagic[src.Headers[contentEncoding]]
	if magic == "" {
		return nil
	}
	f, err := b.FS.Open(ctx, b.Cred, src.Attr.Ino, os.O_RDONLY)
	if err != nil {
		return err
	}
	start := make([]byte, len(magic))
	if _, err = f.ReadAt(ctx, start, 0); string(start) != magic {
		delete(src.Headers, contentEncoding)
	}
	return cmp.Or(err, f.Close(ctx))
}
