package keyspace

import (
	"context"
	"errors"
	"net/url"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/vfs"
)

// The extended attributes that hold an object's Metadata. Each value is a URL query string.
const (
	HeadersXattr = "user.s3.headers"
	UserXattr    = "user.s3.meta"
	TagsXattr    = "user.s3.tags"
)

// maxPairsBytes bounds the names and values that are read from one attribute. Anybody who can write
// a file can set its attributes, and they become response headers.
const maxPairsBytes = 16 << 10

// Metadata is what a writer stores with an object. Unlike the Digest, it survives a POSIX write.
type Metadata struct {
	Headers Pairs // such as Content-Type, by canonical name
	User    Pairs // x-amz-meta-* headers, without that prefix
	Tags    Pairs
}

// Pairs maps names to values.
type Pairs map[string]string

// Encode returns the value of an extended attribute.
func (p Pairs) Encode() []byte {
	query := make(url.Values, len(p))
	for name, value := range p {
		query.Set(name, value)
	}
	return []byte(query.Encode())
}

// parsePairs is the inverse of Encode. It skips pairs that are malformed, contain control
// characters or exceed maxPairsBytes.
func parsePairs(encoded []byte) Pairs {
	pairs, total := Pairs{}, 0
	for pair := range strings.SplitSeq(string(encoded), "&") {
		name, value, _ := strings.Cut(pair, "=")
		name, nameErr := url.QueryUnescape(name)
		value, valueErr := url.QueryUnescape(value)
		if nameErr != nil || valueErr != nil || name == "" || hasControl(name) || hasControl(value) {
			continue
		}
		if total += len(name) + len(value); total > maxPairsBytes {
			break
		}
		pairs[name] = value
	}
	return pairs
}

func hasControl(s string) bool {
	return strings.ContainsFunc(s, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f })
}

// isHeaderName reports whether s can follow "x-amz-meta-" in a header.
func isHeaderName(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r >= 0x7f || r == ':' })
}

// Check returns an S3 error unless the metadata can be stored and returned unchanged.
func (m *Metadata) Check() error {
	for name := range m.User {
		if !isHeaderName(name) {
			return BadRequest("InvalidArgument", "The metadata name %q is not a valid header name.", name)
		}
	}
	for _, pairs := range m.fields() {
		total := 0
		for name, value := range *pairs {
			if total += len(name) + len(value); total > maxPairsBytes {
				return BadRequest("MetadataTooLarge", "The object's headers or tags exceed %d bytes.", maxPairsBytes)
			}
			if hasControl(name) || hasControl(value) {
				return BadRequest("InvalidArgument", "The value of %q contains a control character.", name)
			}
		}
	}
	return nil
}

func (m *Metadata) fields() map[string]*Pairs {
	return map[string]*Pairs{HeadersXattr: &m.Headers, UserXattr: &m.User, TagsXattr: &m.Tags}
}

// Xattrs returns the extended attributes for the fields that are not empty.
func (m *Metadata) Xattrs() map[string][]byte {
	xattrs := map[string][]byte{}
	for name, pairs := range m.fields() {
		if len(*pairs) > 0 {
			xattrs[name] = pairs.Encode()
		}
	}
	return xattrs
}

// ReadMetadata returns the metadata of an inode. It does not check read permission unless there is
// some metadata.
func ReadMetadata(ctx context.Context, fs *vfs.FS, cred cfs.Cred, ino cfs.Ino) (m Metadata, err error) {
	names, err := fs.ListXattr(ctx, cred, ino)
	if err != nil {
		return Metadata{}, err
	}
	for _, name := range names {
		pairs := m.fields()[name]
		if pairs == nil {
			continue
		}
		value, err := fs.GetXattr(ctx, cred, ino, name)
		if err != nil && !errors.Is(err, cfs.NoAttr) {
			return Metadata{}, err
		}
		*pairs = parsePairs(value)
	}
	for name := range m.User {
		if !isHeaderName(name) {
			delete(m.User, name)
		}
	}
	return m, nil
}

// WritePairs sets one of the metadata attributes of an inode, or removes it if pairs is empty.
func WritePairs(ctx context.Context, fs *vfs.FS, cred cfs.Cred, ino cfs.Ino, xattr string, pairs Pairs) error {
	if len(pairs) > 0 {
		return fs.SetXattr(ctx, cred, ino, xattr, pairs.Encode(), 0)
	}
	if err := fs.RemoveXattr(ctx, cred, ino, xattr); !errors.Is(err, cfs.NoAttr) {
		return err
	}
	return nil
}

// WriteMetadata replaces the metadata of an inode, one attribute at a time.
func WriteMetadata(ctx context.Context, fs *vfs.FS, cred cfs.Cred, ino cfs.Ino, m Metadata) error {
	old, err := ReadMetadata(ctx, fs, cred, ino)
	if err != nil {
		return err
	}
	for name, pairs := range m.fields() {
		if len(*pairs) == 0 && *old.fields()[name] == nil {
			continue
		}
		if err := WritePairs(ctx, fs, cred, ino, name, *pairs); err != nil {
			return err
		}
	}
	return nil
}
