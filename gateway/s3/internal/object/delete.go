package object

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"
	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/internal/expiry"
)

// maxConcurrentDeletes bounds the keys of one request that are being deleted. Concurrent commands
// share Raft commits.
const maxConcurrentDeletes = 32

type deleteConditions = backend.ObjectDeletePreconditions

// DeleteObject deletes an object, and then the implicit directories that this leaves empty. It
// succeeds if there is no such object.
func (s *Store) DeleteObject(ctx context.Context, in *s3.DeleteObjectInput) (*s3.DeleteObjectOutput, error) {
	b, err := s.openBucket(ctx, in.Bucket, in.VersionId)
	if err != nil {
		return nil, err
	}
	path, err := remove(ctx, b, aws.ToString(in.Key), deleteConditions{
		IfMatch: in.IfMatch, IfMatchLastModTime: in.IfMatchLastModifiedTime, IfMatchSize: in.IfMatchSize,
	})
	if err != nil {
		return nil, err
	}
	if path != nil { // A repeated request would find no object, and so prune nothing.
		s.warn("prune directories", path.PruneParents(contact.Detach(ctx)))
	}
	return &s3.DeleteObjectOutput{}, nil
}

// DeleteObjects deletes up to 1,000 objects and reports the outcome for each. Clients do not retry
// the keys of a successful response, so the whole request fails if the cluster cannot serve a key.
func (s *Store) DeleteObjects(ctx context.Context, in *s3.DeleteObjectsInput) (out s3response.DeleteResult, err error) {
	var b *keyspace.Bucket
	err = contact.BatchStep(ctx, func(ctx context.Context) (err error) {
		b, err = s.openBucket(ctx, in.Bucket, nil)
		return err
	})
	if err != nil {
		return out, err
	}
	objects := in.Delete.Objects
	paths, errs := make([]*keyspace.Path, len(objects)), make([]error, len(objects))
	g, refused := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentDeletes)
	for i, o := range objects {
		g.Go(func() error {
			if refused.Err() != nil {
				return context.Cause(refused)
			}
			if errs[i] = checkVersion(o.VersionId); errs[i] == nil {
				errs[i] = contact.BatchStep(ctx, func(ctx context.Context) (err error) {
					paths[i], err = remove(ctx, b, aws.ToString(o.Key), deleteConditions{
						IfMatch: o.ETag, IfMatchLastModTime: o.LastModifiedTime, IfMatchSize: o.Size,
					})
					return err
				})
			}
			if errs[i] == nil {
				return nil
			}
			paths[i] = nil
			if failsBatch(errs[i]) {
				return errs[i]
			}
			return contact.Check(ctx)
		})
	}
	err = g.Wait()
	prune := func(ctx context.Context) { s.warn("prune directories", pruneAll(ctx, paths)) }
	if errors.Is(contact.Check(ctx), contact.ErrLost) {
		// Pruning waits for the cluster, and would hold up the refusal for the whole outage.
		s.purges.Go(func() { prune(expiry.Enforce(s.background)) })
	} else {
		prune(contact.Detach(ctx))
	}
	if err != nil {
		return out, err
	}
	for i, o := range objects {
		if errs[i] != nil {
			response := keyspace.S3Error(errs[i])
			if response.StatusCode() == http.StatusInternalServerError {
				s.cfg.Logger.Error("S3 delete failed", "bucket", b.Name, "key", aws.ToString(o.Key), "err", errs[i])
			}
			out.Error = append(out.Error, s3err.ObjectDeleteError(o.Key, o.VersionId, response))
			continue
		}
		out.Deleted = append(out.Deleted, types.DeletedObject{Key: o.Key, VersionId: o.VersionId})
	}
	return out, nil
}

// failsBatch reports whether a key's error is due to the state of the gateway or the cluster. A
// busy file concerns only its own key, and may stay busy.
func failsBatch(err error) bool {
	return cfs.KindOf(err) != cfs.Busy && keyspace.S3Error(err).StatusCode() == http.StatusServiceUnavailable
}

// pruneAll prunes the directories of paths, of which some may be nil. It goes level by level,
// because a directory that a key names is not pruned along with its subdirectories.
func pruneAll(ctx context.Context, paths []*keyspace.Path) (err error) {
	levels := map[int]map[cfs.Ino]*keyspace.Path{}
	for _, p := range paths {
		if p == nil {
			continue
		}
		if levels[p.Depth()] == nil {
			levels[p.Depth()] = map[cfs.Ino]*keyspace.Path{}
		}
		if level := levels[p.Depth()]; level[p.Dir()] == nil || p.NamesDir() {
			level[p.Dir()] = p
		}
	}
	for _, depth := range slices.Backward(slices.Sorted(maps.Keys(levels))) {
		var g errgroup.Group
		g.SetLimit(maxConcurrentDeletes)
		for _, p := range levels[depth] {
			g.Go(func() error { return p.PruneParents(ctx) })
		}
		err = cmp.Or(err, g.Wait())
	}
	return err
}

// remove deletes one object. It returns the path whose directories the caller prunes, or nil.
func remove(ctx context.Context, b *keyspace.Bucket, key string, c deleteConditions) (path *keyspace.Path, err error) {
	attempt := removeFile
	if keyspace.IsDirKey(key) {
		attempt = removeMarker
	}
	err = retry(ctx, b, func() (err error) {
		path, err = attempt(ctx, b, key, c)
		return err
	})
	if kind := cfs.KindOf(err); kind == cfs.NotFound || kind == cfs.NotDir || kind == cfs.IsDir {
		return nil, nil
	}
	return path, err
}

func checkDelete(e *keyspace.Entry, c deleteConditions) error {
	return backend.EvaluateObjectDeletePreconditions(e.Digest.ETag, e.ModTime(), e.Size(), c)
}

func removeFile(ctx context.Context, b *keyspace.Bucket, key string, c deleteConditions) (*keyspace.Path, error) {
	path, err := b.Walk(ctx, key)
	if err != nil {
		return nil, err
	}
	attr, err := path.Attr(ctx)
	if err != nil {
		return nil, err
	}
	// A link can be deleted even if its target is gone.
	if isLink := attr.Mode&cfs.ModeType == cfs.ModeSymlink; (attr.IsRegular() || isLink) && c == (deleteConditions{}) {
		_, err = b.FS.Unlink(ctx, b.Cred, path.Dir(), path.Name)
		return path, err
	}
	entry, err := b.Describe(ctx, key, attr)
	if err == nil {
		err = checkDelete(&entry, c)
	}
	if err == nil {
		_, err = b.FS.UnlinkIf(ctx, b.Cred, path.Dir(), path.Name, attr.Ino)
	}
	return path, err
}

// removeMarker removes a directory's marker and metadata. The directory is pruned even if it has no
// marker, so that clients can remove an empty directory that was made through a mount.
func removeMarker(ctx context.Context, b *keyspace.Bucket, key string, c deleteConditions) (*keyspace.Path, error) {
	path, err := b.WalkInto(ctx, key)
	if err != nil || !path.Complete() {
		return nil, err
	}
	entry, err := b.Lookup(ctx, key)
	if err == nil {
		if err = checkDelete(&entry, c); err == nil {
			err = b.FS.RemoveXattr(ctx, b.Cred, entry.Attr.Ino, keyspace.MarkerXattr)
		}
	}
	if err != nil && !errors.Is(err, cfs.NotFound) && !errors.Is(err, cfs.NoAttr) {
		return nil, err
	}
	return path, keyspace.WriteMetadata(ctx, b.FS, b.Cred, path.Dir(), keyspace.Metadata{})
}
