package s3

import (
	"context"

	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3api/utils"

	"github.com/claudefs/claudefs/gateway/s3/internal/keys"
)

// readACL returns a bucket's ACL, and notes in the request if its key is a guest of that bucket. A
// guest gains a group there, and in return may do only what the policy or the ACL allows. Both
// follow from this one decision, so a concurrent chmod cannot separate them.
func (b *backend) readACL(rc *fasthttp.RequestCtx, bucket string) ([]byte, error) {
	return call(rc, bucket, func(ctx context.Context, bucket string) ([]byte, error) {
		encoded, err := b.buckets.ACL(ctx, bucket)
		if err != nil || accountOf(rc) == "" {
			return encoded, err
		}
		if guest, err := b.buckets.IsGuest(ctx, bucket); err != nil || !guest {
			return encoded, err
		}
		acl, err := auth.ParseACL(encoded)
		if err != nil {
			return nil, err
		}
		r := requestOf(rc)
		if r.guestOf == nil {
			r.guestOf = map[string]auth.ACL{}
		}
		r.guestOf[bucket] = acl
		// versitygw reads the ACL of the request's own bucket before it takes a copy of the account.
		// For the source of a copy this comes too late, so checkCopySource authorizes that.
		utils.ContextKeyAccount.Set(r.fiber, r.accountFor(bucket))
		return encoded, nil
	})
}

// accountFor returns the account of a signed request, for an authorization in a bucket.
func (r *request) accountFor(bucket string) auth.Account {
	_, guest := r.guestOf[bucket]
	return keys.SetGuest(utils.ContextKeyAccount.Get(r.fiber).(auth.Account), guest)
}
