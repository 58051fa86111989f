package s3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/auth"
	vgwbackend "github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/gateway/s3/internal/bucket"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/policy"
)

// managesPolicy reports whether a request is signed and is for a bucket's policy.
func managesPolicy(rc *fasthttp.RequestCtx) bool {
	return asksFor(rc, "policy") && accountOf(rc) != "" && requestOf(rc).objectKey == ""
}

// GetBucketPolicy returns the stored policy to its owner's requests for it, and otherwise the one
// that versitygw must evaluate.
func (b *backend) GetBucketPolicy(ctx context.Context, name string) ([]byte, error) {
	rc := httpOf(ctx)
	// A policy's conditions may hold secrets. versitygw never shows it to an anonymous caller.
	manages := managesPolicy(rc)
	if manages {
		if _, err := call(ctx, name, b.buckets.OpenOwned); err != nil {
			return nil, err
		}
	}
	adoptFormACL(rc) // versitygw authorizes an anonymous form before it calls GetBucketAcl.
	document, err := b.getSetting(ctx, name, bucket.Policy, s3err.ErrNoSuchBucketPolicy)
	if err != nil || manages {
		return document, err
	}
	document, broadened, err := policy.Effective(document, name, checkedKeys(rc)...)
	if broadened {
		requestOf(rc).policyBroadened = true
	}
	if err != nil {
		refusal := s3err.GetAPIError(s3err.ErrAccessDenied)
		refusal.Description = fmt.Sprintf("The bucket's owner must replace its policy, which cannot be enforced: %v.", err)
		return nil, refusal
	}
	return document, nil
}

func (b *backend) PutBucketPolicy(ctx context.Context, name string, document []byte) error {
	if err := policy.Check(document, name); err != nil {
		return keyspace.BadRequest("MalformedPolicy", "The policy cannot be enforced: %v.", err)
	}
	return b.putPolicy(ctx, name, bytes.Clone(document))
}

func (b *backend) DeleteBucketPolicy(ctx context.Context, name string) error {
	return b.putPolicy(ctx, name, nil)
}

func (b *backend) putPolicy(ctx context.Context, name string, document []byte) error {
	return do(ctx, name, func(ctx context.Context, name string) error { return b.buckets.PutPolicy(ctx, name, document) })
}

// NormalizeObjectKey is used only to match keys against policies.
func (b *backend) NormalizeObjectKey(_, key string) string { return policy.NormalizeKey(key) }

// authorize checks an action against a bucket's policy, where versitygw does not.
func (b *backend) authorize(rc *fasthttp.RequestCtx, action auth.Action, permission auth.Permission, bucket, key string) error {
	r := requestOf(rc)
	defer r.checkKey(key)()
	if utils.ContextKeyPublicBucket.IsSet(r.fiber) {
		return auth.VerifyPublicAccess(r.fiber, b, []auth.Action{action}, permission, bucket, key)
	}
	return auth.VerifyAccess(r.fiber, b, auth.AccessOptions{
		Acc: r.accountFor(bucket), Acl: r.guestOf[bucket], Iam: r.server.keys[kindOf(rc)],
		AclPermission: permission, Bucket: bucket, Object: key, Actions: []auth.Action{action},
	})
}

// policyActions maps the method of a request for a bucket's policy to its action.
var policyActions = map[string]auth.Action{
	http.MethodGet: auth.GetBucketPolicyAction, http.MethodPut: auth.PutBucketPolicyAction, http.MethodDelete: auth.DeleteBucketPolicyAction,
}

// checkPolicyRequest authorizes a signed request for a bucket's policy. versitygw exempts the owner
// from a Deny of these actions, so the owner's key could remove every restriction on itself.
func (b *backend) checkPolicyRequest(rc *fasthttp.RequestCtx, bucket string) error {
	action, ok := policyActions[string(rc.Method())]
	if !ok || !managesPolicy(rc) {
		return nil
	}
	// authorize names the owner only for a guest, so the exemption does not apply.
	return b.authorize(rc, action, auth.PermissionFullControl, bucket, "")
}

// checkCopySource authorizes the source of a copy. versitygw's own check does not cover the
// originals of a conflict copy, because checkedKeys returns the destination for it.
func (b *backend) checkCopySource(rc *fasthttp.RequestCtx, header string) error {
	bucket, key, _, err := vgwbackend.ParseCopySource(header)
	if err != nil {
		return err
	}
	return b.authorize(rc, auth.GetObjectAction, auth.PermissionRead, bucket, key)
}

// checkObjectACL refuses a canned ACL that a new object would not have. Objects have no ACLs, so
// "public-read" holds only where the bucket's policy or ACL admits anonymous readers, and the
// file modes do too.
func (b *backend) checkObjectACL(rc *fasthttp.RequestCtx, bucket, key string) error {
	acl := types.ObjectCannedACL(rc.Request.Header.Peek(aclHeader))
	switch acl {
	case "", types.ObjectCannedACLPrivate, types.ObjectCannedACLBucketOwnerFullControl:
		return nil
	case types.ObjectCannedACLPublicRead:
		defer requestOf(rc).checkKey(key)()
		err := auth.VerifyPublicAccess(requestOf(rc).fiber, b, []auth.Action{auth.GetObjectAction}, auth.PermissionRead, bucket, key)
		if errors.Is(err, s3err.GetAPIError(s3err.ErrAccessDenied)) {
			return notImplemented("A public object in a bucket that is not public")
		}
		if err != nil {
			return err
		}
		return do(rc, &awss3.PutObjectInput{Bucket: &bucket, Key: &key}, b.objects.CheckPublic)
	}
	return notImplemented("The object ACL " + string(acl))
}
