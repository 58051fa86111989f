package object

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"

	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

// source is an object that the caller may read.
type source struct {
	keyspace.Entry
	keyspace.Metadata
	file *vfs.File // set by openData, except for a marker
}

// NotModifiedError is the response to a conditional read of an object that the client already has.
type NotModifiedError struct {
	s3err.APIError
	// Headers let a cache refresh its copy (RFC 9110, section 15.4.5). An empty value means none.
	Headers map[string]string
}

// describe looks up an object for reading. The caller retries if it loses a race.
func describe(ctx context.Context, b *keyspace.Bucket, key string, c backend.PreConditions) (*source, error) {
	entry, err := b.Lookup(ctx, key)
	if err != nil {
		return nil, err
	}
	if err := b.FS.Access(ctx, b.Cred, entry.Attr.Ino, perm.Read); err != nil {
		return nil, vanished(err)
	}
	unmet := backend.EvaluatePreconditions(entry.Digest.ETag, entry.ModTime(), c)
	if unmet != nil && !errors.Is(unmet, s3err.GetAPIError(s3err.ErrNotModified)) {
		return nil, unmet
	}
	src := &source{Entry: entry}
	src.Metadata, err = keyspace.ReadMetadata(ctx, b.FS, b.Cred, entry.Attr.Ino)
	if err == nil && unmet != nil {
		return nil, &NotModifiedError{s3err.GetAPIError(s3err.ErrNotModified), map[string]string{
			"ETag": entry.Digest.ETag, "Last-Modified": entry.ModTime().Format(http.TimeFormat),
			cacheControl: src.Headers[cacheControl], expires: src.Headers[expires],
		}}
	}
	if err == nil && src.Derived {
		err = src.deriveMetadata(ctx, b, key)
	}
	return src, vanished(err)
}

// openData opens the source's file. It stays readable if the object is replaced or deleted.
func (src *source) openData(ctx context.Context, b *keyspace.Bucket) (err error) {
	if !src.Attr.IsDir() {
		src.file, err = b.FS.Open(ctx, b.Cred, src.Attr.Ino, os.O_RDONLY)
	}
	return vanished(err)
}

func (s *Store) closeSource(ctx context.Context, src *source) {
	if src.file != nil {
		s.closeFile(ctx, src.file)
		src.file = nil
	}
}

func errModified() error {
	return cfs.Errorf("read object", cfs.Conflict, "the file was modified while it was being read")
}

// checkUnmodified returns an error if the source's data may have changed since describe.
func (s *Store) checkUnmodified(ctx context.Context, src *source) error {
	if src.file == nil {
		return nil
	}
	if src.Derived {
		now, err := src.file.Attr(ctx)
		// The ctime reveals a write whose mtime was restored, but a removal changes it too.
		if was := &src.Attr; err == nil && (now.Size != was.Size || now.MtimeNS != was.MtimeNS || now.CtimeNS != was.CtimeNS && now.Nlink > 0) {
			return errModified()
		}
		return err
	}
	_, err := s.cfg.FS.Digest(ctx, src.Attr.Ino)
	switch {
	case errors.Is(err, cfs.NoAttr):
		return errModified()
	case keyspace.IsMissing(err):
		return nil
	}
	return err
}

// body streams a range of a source. If a POSIX write makes the ETag and checksum in the response's
// headers stale, it fails before it delivers the last bytes.
type body struct {
	ctx      context.Context
	store    *Store
	src      *source
	off, end uint64 // the range that has not been read yet
	buf      *[]byte
	pending  []byte // read, but not delivered
}

// newBody takes over the source's file. It reads the first piece at once, so that an error there
// can still become the response's status.
func (s *Store) newBody(ctx context.Context, src *source, off, n int64) (*body, error) {
	b := &body{ctx: ctx, store: s, src: src, off: uint64(off), end: uint64(off + n), buf: s.buffers.get(n)}
	err := b.fill()
	if err == nil && b.off < b.end { // The open may have made a writer commit its dirty data.
		err = s.checkUnmodified(ctx, src)
	}
	if err != nil && err != io.EOF {
		b.release()
		return nil, err
	}
	return b, nil
}

// fill reads the next piece, unless one is pending.
func (b *body) fill() error {
	switch {
	case len(b.pending) > 0:
		return nil
	case b.buf == nil:
		return os.ErrClosed
	case b.off == b.end:
		return io.EOF
	}
	piece := (*b.buf)[:min(uint64(len(*b.buf)), b.end-b.off)]
	n, err := b.src.file.ReadAt(b.ctx, piece, b.off)
	switch {
	case err != nil:
	case n < len(piece):
		err = errModified()
	case b.off+uint64(n) == b.end:
		err = b.store.checkUnmodified(b.ctx, b.src)
	}
	if err == nil {
		b.pending, b.off = piece, b.off+uint64(n)
	}
	return err
}

func (b *body) Read(p []byte) (int, error) {
	if err := b.fill(); err != nil {
		return 0, err
	}
	n := copy(p, b.pending)
	b.pending = b.pending[n:]
	return n, nil
}

// WriteTo lets the HTTP server send whole pieces instead of copying them through its small buffer.
func (b *body) WriteTo(w io.Writer) (total int64, err error) {
	for {
		if err := b.fill(); err == io.EOF {
			return total, nil
		} else if err != nil {
			return total, err
		}
		n, err := w.Write(b.pending)
		if b.pending, total = b.pending[n:], total+int64(n); err != nil {
			return total, err
		}
	}
}

func (b *body) Close() error {
	b.release()
	return nil
}

func (b *body) release() {
	if b.buf != nil {
		b.store.buffers.put(b.buf)
		b.buf, b.pending = nil, nil
		b.store.closeSource(b.ctx, b.src)
	}
}
