package s3

import (
	"cmp"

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
	if acl := cmp.Or(form.Fields["acl"], form.Fields[aclHeader]); acl != "" {
		rc.Request.Header.Set(aclHeader, acl)
	}
	if form.Fields["tagging"] != "" && accountOf(rc) != "" {
		if err := b.authorize(rc, auth.PutObjectTaggingAction, auth.PermissionWrite, bucket, key); err != nil {
			return err
		}
	}
	return b.authorize(rc, auth.PutObjectAction, auth.PermissionWrite, bucket, key)
}
