package s3

import (
	"bytes"
	"encoding/xml"
	"regexp"
	"slices"

	"github.com/valyala/fasthttp"

	"github.com/claudefs/claudefs/gateway/s3/internal/listing"
)

// encodedElement matches the start tag and text of each element that encoding-type=url applies to.
var encodedElement = regexp.MustCompile(`<(Key|Prefix|Delimiter|StartAfter|(Next)?(Key)?Marker)>[^<]*`)

// amendListing keeps two results that released clients can depend on. A space is encoded as %20,
// which every URL decoder understands, and a truncated ListObjects always has a NextMarker.
func (r *request) amendListing(rc *fasthttp.RequestCtx) error {
	body, encoded := rc.Response.Body(), rc.QueryArgs().Has("encoding-type")
	if encoded && bytes.Contains(body, []byte("+")) {
		// A key's own plus signs are escaped, so each one left stands for a space.
		body = encodedElement.ReplaceAllFunc(body, func(element []byte) []byte {
			return bytes.ReplaceAll(element, []byte("+"), []byte("%20"))
		})
		rc.Response.SetBody(body)
	}
	if r.omittedMarker == "" {
		return nil
	}
	marker := r.omittedMarker
	if encoded {
		marker = listing.Escape(marker)
	}
	element, err := xml.Marshal(struct {
		XMLName xml.Name `xml:"NextMarker"`
		Key     string   `xml:",chardata"`
	}{Key: marker})
	if children, endTag, found := bytes.CutLast(body, []byte("</")); found && err == nil {
		rc.Response.SetBody(slices.Concat(children, element, []byte("</"), endTag))
	}
	return err
}
