package listing

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

const (
	// maxPageKeyBytes bounds the keys of a page. XML may take five bytes for one, and versitygw fails
	// a response above 4 MiB.
	maxPageKeyBytes = 640 << 10
	// describeWorkers is the number of objects whose digests are fetched at once.
	describeWorkers = 16
)

// query selects a page.
type query struct {
	prefix, delimiter string
	after             string
	limit             int // of objects and common prefixes together
}

// item is an object or a common prefix.
type item struct {
	key    string
	object *keyspace.Entry // nil for a common prefix
}

// page is a run of consecutive items.
type page struct {
	items     []item
	truncated bool
}

// next returns the marker of the next page, or "" if there is none.
func (p *page) next() string {
	if !p.truncated {
		return ""
	}
	return p.items[len(p.items)-1].key
}

func readPage(ctx context.Context, b *keyspace.Bucket, q query) (p page, _ error) {
	var (
		batch    []candidate
		batchErr error
	)
	// One item beyond the limit shows that the page is truncated.
	err := walk(ctx, b, q, func(c candidate) bool {
		if batch = append(batch, c); len(p.items)+len(batch) > q.limit {
			p.items, batchErr = describe(ctx, b, batch, p.items)
			batch = batch[:0]
		}
		return batchErr == nil && len(p.items) <= q.limit
	})
	if err == nil {
		err = batchErr
	}
	if err == nil {
		p.items, err = describe(ctx, b, batch, p.items)
	}
	if err != nil {
		return page{}, err
	}
	keyBytes := 0
	for i, it := range p.items {
		if keyBytes += len(it.key); i == q.limit || keyBytes > maxPageKeyBytes {
			return page{p.items[:i], i > 0}, nil // As in AWS, a page of no keys is never truncated.
		}
	}
	return p, nil
}

// describe appends the candidates that are objects or common prefixes to items.
func describe(ctx context.Context, b *keyspace.Bucket, batch []candidate, items []item) ([]item, error) {
	objects := make([]*keyspace.Entry, len(batch))
	group, ctx := errgroup.WithContext(ctx)
	for worker := range min(describeWorkers, len(batch)) {
		group.Go(func() (err error) {
			for i := worker; i < len(batch) && err == nil; i += describeWorkers {
				if !batch[i].isPrefix {
					objects[i], err = describeOne(ctx, b, &batch[i])
				}
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	for i, c := range batch {
		if c.isPrefix || objects[i] != nil {
			items = append(items, item{c.key, objects[i]})
		}
	}
	return items, nil
}

// describeOne returns nil if the candidate is not an object.
func describeOne(ctx context.Context, b *keyspace.Bucket, c *candidate) (*keyspace.Entry, error) {
	var (
		e   keyspace.Entry
		err error = cfs.Stale
	)
	if c.entry.Attr != nil {
		e, err = b.Describe(ctx, c.key, *c.entry.Attr)
	}
	// An object that is being replaced must not vanish from the listing.
	for errors.Is(err, cfs.Stale) && ctx.Err() == nil {
		var attr cfs.Attr
		if attr, err = b.FS.Lookup(ctx, b.Cred, c.parent, c.entry.Name); err != nil {
			break
		}
		e, err = b.Describe(ctx, c.key, attr)
	}
	if isHidden(err) {
		return nil, ctx.Err()
	}
	return &e, err
}
