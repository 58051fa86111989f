package object

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/uploads"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/vfs"
)

const (
	// maxAttempts bounds how often a request starts over after losing a race. The pauses between
	// attempts add up to about 2.5 seconds.
	maxAttempts = 100
	// maxPurges bounds the completed uploads whose parts are being deleted in the background.
	maxPurges = 8
)

// Config configures a Store. All fields are required.
type Config struct {
	// FS has the buckets in its root. It must have Export.Sync set and must not squash user 0.
	FS     *vfs.FS
	Logger *slog.Logger
	// Owner returns the ID under which a user is shown to the caller.
	Owner func(ctx context.Context, uid uint32) string
	// BucketOwner returns the ID that x-amz-source-expected-bucket-owner must match.
	BucketOwner func(ctx context.Context, bucket string) (string, error)
	// Upgraded is [uploads.Store.Upgraded].
	Upgraded func(context.Context) bool
	// LargeBufferBytes bounds the large transfer buffers in use. Other transfers get small ones.
	LargeBufferBytes int64
}

// Store serves the objects of all buckets. It is safe for concurrent use.
type Store struct {
	cfg         Config
	uploads     uploads.Store
	buffers     bufferPool
	completions completions
	publishing  keyQueue

	purges     sync.WaitGroup
	purgeSlots chan struct{}
	background context.Context
	cancel     context.CancelFunc
}

// New returns a Store, which the caller closes before cfg.FS.
func New(cfg Config) *Store {
	s := &Store{cfg: cfg, uploads: uploads.Store{FS: cfg.FS, Upgraded: cfg.Upgraded}, purgeSlots: make(chan struct{}, maxPurges)}
	s.buffers.largeLeft.Store(cfg.LargeBufferBytes / largeBufferBytes)
	s.background, s.cancel = context.WithCancel(context.Background())
	return s
}

// Close stops background work. No other method may be running. Parts that have not been deleted yet
// are left to ExpireUploads.
func (s *Store) Close() {
	s.cancel()
	s.purges.Wait()
}

// openBucket opens the bucket of a request. The only version of an object is "null".
func (s *Store) openBucket(ctx context.Context, name, versionID *string) (*keyspace.Bucket, error) {
	b, err := keyspace.OpenBucket(ctx, s.cfg.FS, aws.ToString(name))
	if err != nil {
		return nil, err
	}
	return b, checkVersion(versionID)
}

func checkVersion(id *string) error {
	if v := aws.ToString(id); v != "" && v != "null" {
		return notImplemented("Object versions are not supported.")
	}
	return nil
}

func notImplemented(description string) error {
	return s3err.APIError{Code: "NotImplemented", Description: description, HTTPStatusCode: http.StatusNotImplemented}
}

// lostRace reports whether an attempt failed because of a concurrent change. cfs.Stale may be the
// cause of a cfs.NotFound, which is not enough: the name really was missing at that time.
func lostRace(err error) bool {
	kind := cfs.KindOf(err)
	return kind == cfs.Stale || kind == cfs.Conflict
}

// vanished marks an error about something that an earlier step has seen or made as a lost race.
func vanished(err error) error {
	if keyspace.IsMissing(err) || errors.Is(err, cfs.Exists) {
		return cfs.E("access object", cfs.Conflict, err)
	}
	return err
}

// retry calls attempt until it does not lose a race.
func retry(ctx context.Context, b *keyspace.Bucket, attempt func() error) error {
	for n := 1; ; n++ {
		err := attempt()
		if !lostRace(err) {
			return err
		}
		if n == maxAttempts {
			return cfs.Errorf("access object", cfs.Busy, "%d attempts met concurrent changes: %v", n, err)
		}
		if err := b.CheckExists(ctx); err != nil {
			return err
		}
		if ctxtime.Sleep(ctx, rand.N(time.Duration(n)*time.Millisecond)) != nil {
			return ctx.Err()
		}
	}
}

// runStep runs the step that makes a change visible, as [contact.Step] does. The deadline starts
// only now, so that storing the data may take any time while the client is connected.
func runStep(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := contact.WithDeadline(ctx, time.Now())
	defer cancel()
	return contact.Step(ctx, step)
}

// warn logs the failure of a cleanup step, which does not change the outcome of its request.
func (s *Store) warn(step string, err error) {
	if err != nil {
		s.cfg.Logger.Warn("S3 cleanup failed", "step", step, "err", err)
	}
}

// closeFile closes a file that was only read, has been published, or is being discarded.
func (s *Store) closeFile(ctx context.Context, f *vfs.File) {
	// A file with dirty data cannot be closed without the cluster, and the client is waiting to be
	// told to retry. No change starts meanwhile, so these goroutines do not pile up.
	if errors.Is(contact.Check(ctx), contact.ErrLost) {
		s.purges.Go(func() { s.warn("close file", f.Close(s.background)) })
		return
	}
	s.warn("close file", f.Close(context.WithoutCancel(ctx)))
}
