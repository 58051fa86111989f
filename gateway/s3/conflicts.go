package s3

import (
	"context"
	"encoding/xml"
	"errors"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/listing"
	"github.com/claudefs/claudefs/gateway/s3/internal/policy"
)

// This file makes a conflict copy as private as its original. For the resources of a policy,
// policy.Effective does that, given checkedKeys. For the prefix of a listing, list does.

// checkKey makes checkedKeys return key, until the result is called.
func (r *request) checkKey(key string) (done func()) {
	r.checkedKey = key
	return func() { r.checkedKey = "" }
}

// checkedKeys returns the keys against which versitygw is about to match a policy. It does not pass
// them to the backend.
func checkedKeys(rc *fasthttp.RequestCtx) []string {
	r := requestOf(rc)
	if r.checkedKey != "" {
		return []string{r.checkedKey}
	}
	if form, ok := formOf(rc); ok {
		return []string{form.Fields["key"]}
	}
	keys := []string{r.objectKey}
	// An anonymous caller may not delete several objects, so its body stays unread.
	if isBatch(rc) && accountOf(rc) != "" {
		var batch s3response.DeleteObjects
		_ = xml.Unmarshal(r.fiber.BodyRaw(), &batch) // versitygw has refused a malformed body.
		for _, o := range batch.Objects {
			keys = append(keys, aws.ToString(o.Key))
		}
	}
	return keys
}

// list is like call, for a listing. It is refused if its prefix has a conflict name whose original
// the caller may not list. A prefix that only begins such a name also selects ordinary names, so
// that listing leaves out the copies instead.
func list[In, Out any](ctx context.Context, b *backend, action auth.Action, bucket string, in In, method func(context.Context, In) (Out, error)) (out Out, _ error) {
	rc := httpOf(ctx)
	prefix := string(rc.QueryArgs().Peek("prefix"))
	if err := b.checkOriginalPrefixes(rc, action, bucket, prefix); err != nil {
		return out, err
	}
	for _, other := range policy.CopyPrefixes(prefix) {
		err := errors.Join(b.checkPrefix(rc, action, bucket, other), b.checkOriginalPrefixes(rc, action, bucket, other))
		if err != nil && keyspace.S3Error(err).BaseError().Code != "AccessDenied" {
			return out, keyspace.S3Error(err)
		} else if err != nil {
			return call(ctx, in, func(ctx context.Context, in In) (Out, error) { return method(listing.HideConflictCopies(ctx), in) })
		}
	}
	return call(ctx, in, method)
}

// checkOriginalPrefixes authorizes a listing for each original of its prefix.
func (b *backend) checkOriginalPrefixes(rc *fasthttp.RequestCtx, action auth.Action, bucket, prefix string) error {
	originals, known := policy.Originals(prefix)
	for _, original := range originals {
		if err := b.checkPrefix(rc, action, bucket, original); err != nil {
			return err
		}
	}
	account, _ := rc.UserValue(string(utils.ContextKeyAccount)).(auth.Account)
	if known || account.Role == auth.RoleAdmin {
		return nil
	}
	document, err := b.GetBucketPolicy(rc, bucket)
	switch {
	case errors.Is(err, s3err.GetAPIError(s3err.ErrNoSuchBucketPolicy)):
		return nil
	case err == nil && policy.NamesPrefix(document):
		return s3err.GetAPIError(s3err.ErrAccessDenied)
	}
	return err
}

// checkPrefix authorizes a listing as if it had another prefix. versitygw reads it from the query.
func (b *backend) checkPrefix(rc *fasthttp.RequestCtx, action auth.Action, bucket, prefix string) error {
	query := rc.QueryArgs()
	defer query.Set("prefix", string(query.Peek("prefix")))
	query.Set("prefix", prefix)
	return b.authorize(rc, action, auth.PermissionRead, bucket, "")
}
