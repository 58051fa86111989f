package s3

import (
	"encoding/xml"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/gofiber/fiber/v3"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/object"
)

// amendResponse adds to versitygw's response what its Backend interface cannot express.
func (r *request) amendResponse(c fiber.Ctx) error {
	if r.err == nil {
		switch r.action {
		case "GetObjectTagging", "GetBucketTagging":
			return sortTags(c)
		case "ListObjects", "ListObjectsV2", "ListObjectVersions", "ListMultipartUploads":
			return r.amendListing(c.RequestCtx())
		}
		return nil
	}
	// versitygw validates some fields of a form before checkForm can refuse them as unsupported.
	if c.Response().StatusCode() == http.StatusBadRequest {
		if refusal, ok := errors.AsType[s3err.APIError](checkForm(c.RequestCtx())); ok {
			return r.refuse(c, refusal)
		}
	}
	if e, ok := errors.AsType[*object.NotModifiedError](r.cause); ok {
		for name, value := range e.Headers {
			if value != "" {
				c.Set(name, value)
			}
		}
	}
	if e := keyspace.S3Error(r.err).BaseError(); e.Code == "AccessDenied" && r.policyBroadened {
		e.Description = "Access denied. A Deny in the bucket's policy has an unsupported part, such as " +
			"NotPrincipal, which matches every request. The bucket's owner must replace the policy."
		return c.Send(e.XMLBody(utils.EnsureRequestIDs(c)))
	}
	return nil
}

// sortTags orders the tags of a response by key. versitygw sends them in a random order.
func sortTags(c fiber.Ctx) error {
	var tagging s3response.Tagging
	if err := xml.Unmarshal(c.Response().Body(), &tagging); err != nil {
		return err
	}
	slices.SortFunc(tagging.TagSet.Tags, func(a, b s3response.Tag) int { return strings.Compare(a.Key, b.Key) })
	body, err := xml.Marshal(tagging)
	if err != nil {
		return err
	}
	return c.SendString(xml.Header + string(body))
}
