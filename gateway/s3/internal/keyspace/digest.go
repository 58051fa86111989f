package keyspace

import (
	"crypto/md5"
	"encoding/binary"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
	"github.com/claudefs/claudefs/vfs"
)

const (
	// MaxParts is S3's limit on the parts of an object.
	MaxParts = 10000

	digestVersion = 1
	// emptyETag is the MD5 of no bytes.
	emptyETag = `"d41d8cd98f00b204e9800998ecf8427e"`
)

// Digest is what the gateway has computed about the data of an object or of an uploaded part.
type Digest struct {
	SizeBytes uint64
	ETag      string // in quotes
	Checksum  checksum.Sum
	// DefaultChecksum is the value of checksum.Default for a part of an upload that has no algorithm.
	DefaultChecksum string
	// UploadID names the multipart upload that created the object, if any.
	UploadID string
	// Parts is empty unless the object is a multipart object.
	Parts PartSizes
}

// PartSizes lists the sizes of an object's parts, with run-length encoding.
type PartSizes []partRun

type partRun struct{ count, sizeBytes uint64 }

// Append adds a part.
func (s PartSizes) Append(sizeBytes uint64) PartSizes {
	if last := len(s) - 1; last >= 0 && s[last].sizeBytes == sizeBytes {
		s[last].count++
		return s
	}
	return append(s, partRun{1, sizeBytes})
}

// Count returns the number of parts.
func (s PartSizes) Count() (n int) {
	for _, r := range s {
		n += int(r.count)
	}
	return n
}

// Range returns the offset and size in bytes of part i, where 0 <= i < Count().
func (s PartSizes) Range(i int) (off, size uint64) {
	for _, r := range s {
		if uint64(i) < r.count {
			return off + uint64(i)*r.sizeBytes, r.sizeBytes
		}
		off, i = off+r.count*r.sizeBytes, i-int(r.count)
	}
	return off, 0
}

// Encode returns the stored form: a version byte, the size, six strings with length prefixes, and
// pairs of a part count and a part size. All numbers are unsigned varints. MaxParts parts of
// different sizes below 32 GiB fit into the cluster's limit of 64 KiB.
func (d *Digest) Encode() []byte {
	b := binary.AppendUvarint(append(make([]byte, 0, 128), digestVersion), d.SizeBytes)
	for _, s := range []string{
		d.ETag, string(d.Checksum.Algorithm), string(d.Checksum.Type), d.Checksum.Value, d.DefaultChecksum, d.UploadID,
	} {
		b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
	}
	for _, r := range d.Parts {
		b = binary.AppendUvarint(binary.AppendUvarint(b, r.count), r.sizeBytes)
	}
	return b
}

// ParseDigest is the inverse of Encode. It reports whether b is valid.
func ParseDigest(b []byte) (Digest, bool) {
	if len(b) == 0 || b[0] != digestVersion {
		return Digest{}, false
	}
	r := digestReader{rest: b[1:]}
	d := Digest{SizeBytes: r.number(cfs.MaxFileSize), ETag: r.text()}
	d.Checksum = checksum.Sum{Algorithm: checksum.Algorithm(r.text()), Type: types.ChecksumType(r.text()), Value: r.text()}
	d.DefaultChecksum, d.UploadID = r.text(), r.text()
	partsLeft, bytesLeft := uint64(MaxParts), d.SizeBytes
	for len(r.rest) > 0 {
		count := r.number(partsLeft)
		if count == 0 {
			return Digest{}, false
		}
		size := r.number(bytesLeft / count)
		d.Parts = append(d.Parts, partRun{count, size})
		partsLeft, bytesLeft = partsLeft-count, bytesLeft-count*size
	}
	if r.failed || d.Parts != nil && bytesLeft != 0 {
		return Digest{}, false
	}
	return d, true
}

type digestReader struct {
	rest   []byte
	failed bool
}

func (r *digestReader) number(limit uint64) uint64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 || v > limit {
		*r = digestReader{failed: true}
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

func (r *digestReader) text() string {
	n := r.number(cfs.MaxXattrValue)
	if n > uint64(len(r.rest)) {
		*r = digestReader{failed: true}
		return ""
	}
	s := string(r.rest[:n])
	r.rest = r.rest[n:]
	return s
}

// DerivedETag returns the ETag of a file that has no digest. It changes with every change to the
// file, even if the modification time is restored. It looks like a multipart ETag, so that clients
// do not take it for the MD5 of the data.
func DerivedETag(a *cfs.Attr) string {
	version := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, uint64(a.Ino)), vfs.ChangeAttr(a))
	return fmt.Sprintf(`"%x-1"`, md5.Sum(version))
}
