package s3

import (
	"cmp"

	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3api/middlewares"
	"github.com/versity/versitygw/s3api/utils"
)

// formOf returns the form of a browser's POST upload, once versitygw has parsed it.
func formOf(rc *fasthttp.RequestCtx) (form middlewares.PostObjectResult, ok bool) {
	form, ok = rc.UserValue(string(utils.ContextKeyObjectPostResult)).(middlewares.PostObjectResult)
	return form, ok
}

// adoptFormACL copies a form's canned ACL to the header that policies and the gateway read.
func adoptFormACL(rc *fasthttp.RequestCtx) {
	form, _ := formOf(rc)
	if acl := cmp.Or(form.Fields["acl"], form.Fields[aclHeader]); acl != "" {
		rc.Request.Header.Set(aclHeader, acl)
	}
}

// checkForm refuses the fields of a form that versitygw ignores. Other requests pass.
func checkForm(rc *fasthttp.RequestCtx) error {
	form, _ := formOf(rc)
	if feature := unsupportedInForm(form.Fields); feature != "" {
		return notImplemented(feature)
	}
	return nil
}
