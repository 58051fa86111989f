package uploads

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/url"
	"strconv"
	"time"
	"uuid"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/vfs"
)

const (
	// DirName is the name of the directory that holds the uploads of buckets that are not volumes.
	DirName = ".s3-uploads"

	recordXattr = "user.s3.upload"
	// maxRequests bounds the concurrent requests of one call.
	maxRequests = 32
)

// root returns the credentials that own all uploads.
func root() cfs.Cred { return cfs.Cred{} }

// Store holds the uploads of an export, which must not squash user 0.
type Store struct {
	FS *vfs.FS
	// Upgraded reports whether every gateway looks for uploads in the buckets' own areas. Those of
	// release 0.2.0 know only the shared one.
	Upgraded func(context.Context) bool
}

// Record holds the parameters of an upload.
type Record struct {
	Key       string
	UID       uint32             // the initiator
	Algorithm checksum.Algorithm // may be empty
	Type      types.ChecksumType
	Private   bool // the object has the ACL "private"
}

func (r *Record) encode() []byte {
	return []byte(url.Values{
		"key": {r.Key}, "uid": {strconv.FormatUint(uint64(r.UID), 10)},
		"algorithm": {string(r.Algorithm)}, "type": {string(r.Type)}, "private": {strconv.FormatBool(r.Private)},
	}.Encode())
}

func parseRecord(b []byte) (Record, bool) {
	v, err := url.ParseQuery(string(b))
	uid, uidErr := strconv.ParseUint(v.Get("uid"), 10, 32)
	r := Record{
		Key: v.Get("key"), UID: uint32(uid), Private: v.Get("private") == "true",
		Algorithm: checksum.Algorithm(v.Get("algorithm")), Type: types.ChecksumType(v.Get("type")),
	}
	return r, err == nil && uidErr == nil && keyspace.CheckKey(r.Key) == nil &&
		(r.Algorithm == "" || checksum.NewHash(r.Algorithm) != nil)
}

// Upload is one upload. Its methods return errors for which keyspace.IsMissing is true after it has
// been removed.
type Upload struct {
	Record
	ID        string
	Initiated time.Time
	Volume    cfs.VolumeID // in which the parts count

	fs          *vfs.FS
	area        area
	parent, dir cfs.Ino
}

// IsID reports whether id has the form of an upload ID. IDs sort by their time of creation.
func IsID(id string) bool {
	u, err := uuid.Parse(id)
	version := u[6] >> 4 // RFC 9562, section 4.2
	return err == nil && version == 7 && u.String() == id
}

func errNoUpload() error { return cfs.E("open upload", cfs.NotFound, nil) }

// Create starts an upload and returns its ID. If keyspace.IsMissing is true of the error, another
// call has removed an empty directory at the same time, and the caller tries again.
func (s Store) Create(ctx context.Context, bucket cfs.Ino, r Record, m keyspace.Metadata) (_ string, err error) {
	id := uuid.NewV7()
	a, err := s.areaFor(ctx, bucket)
	if err != nil {
		return "", err
	}
	defer func() {
		if errors.Is(err, cfs.QuotaExceeded) {
			err = cmp.Or(s.tidy(ctx, a), err)
		}
	}()
	parent, err := s.bucketDir(ctx, a, bucket, true)
	if err != nil {
		return "", err
	}
	made, err := s.FS.Mkdir(ctx, root(), parent, id.String(), 0o700)
	if err != nil {
		return "", err
	}
	for name, value := range m.Xattrs() {
		if err := s.FS.SetXattr(ctx, root(), made.Attr.Ino, name, value, 0); err != nil {
			return "", err
		}
	}
	return id.String(), s.FS.SetXattr(ctx, root(), made.Attr.Ino, recordXattr, r.encode(), 0)
}

// Open returns an upload, or an error for which keyspace.IsMissing is true.
func (s Store) Open(ctx context.Context, bucket cfs.Ino, id string) (*Upload, error) {
	failure := errNoUpload()
	for _, a := range s.areas(bucket) {
		var u *Upload
		parent, err := s.bucketDir(ctx, a, bucket, false)
		if err == nil {
			u, err = s.open(ctx, a, parent, id)
		}
		if err == nil {
			return u, nil
		} else if !keyspace.IsMissing(err) {
			failure = err
		}
	}
	return nil, failure
}

func (s Store) open(ctx context.Context, a area, parent cfs.Ino, id string) (*Upload, error) {
	if !IsID(id) {
		return nil, errNoUpload()
	}
	attr, err := s.subdir(ctx, a, parent, id, false)
	if err != nil {
		return nil, err
	}
	if attr.Mode&0o022 != 0 {
		return nil, a.errUnsafe()
	}
	u := &Upload{ID: id, Initiated: time.Unix(0, attr.BtimeNS).UTC(), Volume: attr.Volume, fs: s.FS, area: a, parent: parent, dir: attr.Ino}
	if u.Record, err = u.readRecord(ctx); err != nil {
		return nil, err
	}
	return u, nil
}

func (u *Upload) readRecord(ctx context.Context) (Record, error) {
	value, err := u.fs.GetXattr(ctx, root(), u.dir, recordXattr)
	if err != nil && !errors.Is(err, cfs.NoAttr) {
		return Record{}, err
	}
	if r, ok := parseRecord(value); ok {
		return r, nil
	}
	return Record{}, errNoUpload()
}

// Dir returns the directory of the parts.
func (u *Upload) Dir() cfs.Ino { return u.dir }

// CheckExists returns an error if the upload has ended since it was opened.
func (u *Upload) CheckExists(ctx context.Context) error {
	_, err := u.readRecord(ctx)
	return err
}

// Metadata returns the metadata that was given to Create.
func (u *Upload) Metadata(ctx context.Context) (keyspace.Metadata, error) {
	return keyspace.ReadMetadata(ctx, u.fs, root(), u.dir)
}

// All yields the uploads of a bucket. An error ends the sequence.
func (s Store) All(ctx context.Context, bucket cfs.Ino) iter.Seq2[*Upload, error] {
	return func(yield func(*Upload, error) bool) {
		for _, a := range s.areas(bucket) {
			parent, err := s.bucketDir(ctx, a, bucket, false)
			if keyspace.IsMissing(err) {
				continue
			} else if err != nil {
				yield(nil, err)
				return
			}
			for e, err := range s.FS.ReadDir(ctx, root(), parent, "") {
				var u *Upload
				if err == nil {
					u, err = s.open(ctx, a, parent, e.Name)
				}
				if !keyspace.IsMissing(err) && (!yield(u, err) || err != nil) {
					return
				}
			}
		}
	}
}
