package s3

import (
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3api/middlewares"
	"github.com/versity/versitygw/s3api/utils"
)

// checkForm makes the checks that versitygw omits for a browser's POST upload: it ignores unknown
// fields, and evaluates the bucket's policy without the key. Other requests pass.
func (b *backend) checkForm(rc *fasthttp.RequestCtx, bucket, key string) error {
	form, ok := rc.UserValue(string(utils.ContextKeyObjectPostResult)).(middlewares.PostObjectResult)
	if !ok {
		return nil
	}
	if feature := unsupportedInForm(form.Fields); feature != "" {
		return notImplemented(feature)
	}
	r := rc.UserValue(requestKey{}).(*request)
	if utils.ContextKeyPublicBucket.IsSet(r.fiber) {
		return auth.VerifyPublicAccess(r.fiber, b, auth.PutObjectAction, auth.PermissionWrite, bucket, key)
	}
	return auth.VerifyAccess(r.fiber, b, auth.AccessOptions{
		Acc: utils.ContextKeyAccount.Get(r.fiber).(auth.Account), Iam: r.server.keys,
		Acl: utils.ContextKeyParsedAcl.Get(r.fiber).(auth.ACL), AclPermission: auth.PermissionWrite,
		Bucket: bucket, Object: key, Actions: []auth.Action{auth.PutObjectAction},
	})
}
