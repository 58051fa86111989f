package suite

import (
	"bytes"
	"context"
	"encoding/xml"
	"fmt"
	"html"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/verify/s3client"
)

const (
	// s3PartBytes is the part size of multipart uploads, which larger objects use.
	s3PartBytes = 8 << 20
	// s3PageKeys is small, so that a listing has several pages.
	s3PageKeys = "5"
)

// s3Store is a bucket.
type s3Store struct {
	c      *s3client.Client
	bucket string // with a leading slash
}

func openS3(_ context.Context, w *worker) (store, string, error) {
	id, err := credential("AWS_ACCESS_KEY_ID")
	if err != nil {
		return nil, "", err
	}
	secret, err := credential("AWS_SECRET_ACCESS_KEY")
	if err != nil {
		return nil, "", err
	}
	w.note("the built-in S3 client")
	addr := fmt.Sprintf("%s:%d", w.Topology.Gateway().Name, topology.S3Port)
	return s3Store{s3client.New(addr, id, secret), "/" + path.Base(w.Dir)}, "S3", nil
}

// do sends a request for a key, or for the bucket. It decodes the response into reply, if set.
func (s s3Store) do(ctx context.Context, method, key string, query url.Values, body []byte, reply any) (etag string, err error) {
	var response bytes.Buffer
	header, err := s.c.Do(ctx, s3client.Request{
		Method: method, Path: path.Join(s.bucket, key), Query: query, Body: bytes.NewReader(body), Size: int64(len(body)), Response: &response,
	})
	if err == nil && reply != nil {
		err = xml.Unmarshal(response.Bytes(), reply)
	}
	return header.Get("ETag"), err
}

func (s s3Store) create(ctx context.Context) error {
	_, err := s.do(ctx, "PUT", "", nil, nil, nil)
	return err
}

func (s s3Store) readAll(ctx context.Context) (map[string][]byte, error) { return readEach(ctx, s) }

func (s s3Store) list(ctx context.Context) (names []string, err error) {
	for query := (url.Values{"list-type": {"2"}, "max-keys": {s3PageKeys}}); ; {
		var page struct {
			Keys []string `xml:"Contents>Key"`
			Next string   `xml:"NextContinuationToken"`
		}
		_, err := s.do(ctx, "GET", "", query, nil, &page)
		if names = append(names, page.Keys...); err != nil || page.Next == "" {
			return names, err
		}
		query.Set("continuation-token", page.Next)
	}
}

func (s s3Store) read(ctx context.Context, name string) ([]byte, error) {
	var data bytes.Buffer
	_, err := s.c.Do(ctx, s3client.Request{Method: "GET", Path: path.Join(s.bucket, name), Response: &data})
	return data.Bytes(), err
}

func (s s3Store) write(ctx context.Context, name string, data []byte) error {
	if len(data) <= s3PartBytes {
		_, err := s.do(ctx, "PUT", name, nil, data, nil)
		return err
	}
	var upload struct {
		ID string `xml:"UploadId"`
	}
	if _, err := s.do(ctx, "POST", name, url.Values{"uploads": {""}}, nil, &upload); err != nil {
		return err
	}
	parts := ""
	for i, part := range slices.Collect(slices.Chunk(data, s3PartBytes)) {
		etag, err := s.do(ctx, "PUT", name, url.Values{"uploadId": {upload.ID}, "partNumber": {fmt.Sprint(i + 1)}}, part, nil)
		if err != nil {
			return err
		}
		parts += fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", i+1, html.EscapeString(etag))
	}
	_, err := s.do(ctx, "POST", name, url.Values{"uploadId": {upload.ID}}, []byte("<CompleteMultipartUpload>"+parts+"</CompleteMultipartUpload>"), nil)
	return err
}

// rename copies an object on the server, and deletes the original.
func (s s3Store) rename(ctx context.Context, from, to string) error {
	source := s.bucket + "/" + strings.ReplaceAll(url.QueryEscape(from), "+", "%20")
	_, err := s.c.Do(ctx, s3client.Request{Method: "PUT", Path: path.Join(s.bucket, to), Header: map[string]string{"x-amz-copy-source": source}})
	if err != nil {
		return err
	}
	return s.remove(ctx, from)
}

func (s s3Store) remove(ctx context.Context, name string) error {
	_, err := s.do(ctx, "DELETE", name, nil, nil, nil)
	return err
}

func (s s3Store) close() { s.c.Close() }
