package uploads

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

// garbageAge is how long a directory without a record is kept, since Create may be about to add it.
const garbageAge = 10 * time.Minute

// ignoreRace returns nil if err means that another request has removed the same thing, or has added
// an entry to a directory. Expire removes that directory later.
func ignoreRace(err error) error {
	if keyspace.IsMissing(err) || errors.Is(err, cfs.NoAttr) || errors.Is(err, cfs.NotEmpty) {
		return nil
	}
	return err
}

// End atomically ends the upload, unless it has already ended. Purge then frees its space.
func (u *Upload) End(ctx context.Context) error {
	return ignoreRace(u.fs.RemoveXattr(ctx, root(), u.dir, recordXattr))
}

// Purge deletes the parts and the directory of an upload that has ended.
func (u *Upload) Purge(ctx context.Context) error {
	var g errgroup.Group
	g.SetLimit(maxRequests)
	for e, err := range u.fs.ReadDir(ctx, root(), u.dir, "") {
		g.Go(func() error {
			if err == nil {
				_, err = u.fs.Unlink(ctx, root(), u.dir, e.Name)
			}
			return ignoreRace(err)
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	_, err := u.fs.Rmdir(ctx, root(), u.parent, u.ID)
	return cmp.Or(ignoreRace(err), Store{FS: u.fs}.tidy(ctx, u.area))
}

// dueFunc reports whether the directory of an upload is to be removed.
type dueFunc func(modified time.Time, hasRecord bool) bool

// RemoveAll removes the uploads of a bucket.
func (s Store) RemoveAll(ctx context.Context, bucket cfs.Ino) error {
	always := func(time.Time, bool) bool { return true }
	shared := s.sharedArea()
	top, err := s.subdir(ctx, shared, shared.parent, shared.name, false)
	if err == nil {
		_, err = s.sweep(ctx, shared, top.Ino, bucketName(bucket), always)
	}
	if errors.Is(err, shared.errUnsafe()) { // That does not keep the bucket. Expire reports it.
		err = nil
	}
	_, ownErr := s.sweepArea(ctx, ownArea(bucket), always)
	return cmp.Or(ignoreRace(err), ownErr)
}

// Expire removes the uploads that were created, and last received a part, before a time. It returns
// their number. It also removes garbage. Any number of gateways may call it at once. One damaged
// directory does not keep the others from expiring.
func (s Store) Expire(ctx context.Context, before time.Time) (int, error) {
	isDue := func(modified time.Time, hasRecord bool) bool {
		return modified.Before(before) || !hasRecord && time.Since(modified) > garbageAge
	}
	expired, firstErr := s.sweepArea(ctx, s.sharedArea(), isDue)
	for e, err := range s.FS.ReadDir(ctx, root(), s.FS.Root(), "") {
		if err == nil && e.Mode&cfs.ModeType == cfs.ModeDir && keyspace.IsBucketName(e.Name) {
			var n int
			if n, err = s.sweepArea(ctx, ownArea(e.Ino), isDue); err != nil {
				err = fmt.Errorf("bucket %s: %w", e.Name, err)
			}
			expired += n
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return expired, firstErr
}

// sweepArea calls sweep for each bucket in an area.
func (s Store) sweepArea(ctx context.Context, a area, isDue dueFunc) (removed int, firstErr error) {
	top, err := s.subdir(ctx, a, a.parent, a.name, false)
	if err != nil {
		return 0, ignoreRace(err)
	}
	for e, err := range s.FS.ReadDir(ctx, root(), top.Ino, "") {
		if _, notNumber := strconv.ParseUint(e.Name, 10, 64); err == nil && notNumber == nil {
			var n int
			n, err = s.sweep(ctx, a, top.Ino, e.Name, isDue)
			removed += n
		}
		firstErr = cmp.Or(firstErr, ignoreRace(err))
	}
	return removed, cmp.Or(firstErr, s.tidy(ctx, a))
}

// sweep removes the uploads of one bucket that are due, and their directory if it becomes empty.
func (s Store) sweep(ctx context.Context, a area, top cfs.Ino, name string, isDue dueFunc) (removed int, err error) {
	parent, err := s.subdir(ctx, a, top, name, false)
	if err != nil {
		return 0, err
	}
	for e, err := range s.FS.ReadDir(ctx, root(), parent.Ino, "") {
		if err != nil {
			return removed, err
		}
		if !IsID(e.Name) {
			continue
		}
		u := &Upload{ID: e.Name, fs: s.FS, area: a, parent: parent.Ino, dir: e.Ino}
		recordErr := u.CheckExists(ctx)
		attr, err := s.FS.GetAttr(ctx, e.Ino)
		if err := errors.Join(ignoreRace(recordErr), ignoreRace(err)); err != nil {
			return removed, err
		}
		if !attr.IsDir() || !isDue(time.Unix(0, attr.MtimeNS), recordErr == nil) {
			continue
		}
		if err := u.End(ctx); err != nil {
			return removed, err
		}
		if recordErr == nil {
			removed++
		}
		if err := u.Purge(ctx); err != nil {
			return removed, err
		}
	}
	_, err = s.FS.Rmdir(ctx, root(), top, name)
	return removed, ignoreRace(err)
}
