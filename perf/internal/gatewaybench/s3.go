package gatewaybench

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/internal/verify/s3client"
)

// The listing workloads of S3, and the number of keys in a page and in a small directory.
const (
	ListSmall, ListLarge = "list-small", "list-large"
	PageKeys             = 1000
)

const (
	// maxS3Depth is below the gateway's limit of requests in flight.
	maxS3Depth = 128
	// maxS3ObjectBytes is the largest object that one PUT can store.
	maxS3ObjectBytes = 5 << 30
	// maxS3Parts is S3's limit on the parts of an object.
	maxS3Parts = 10000
	// maxS3Pages bounds the pages that a listing workload times.
	maxS3Pages = 15
	// s3SmallObjects is the number of objects that get-4k cycles through.
	s3SmallObjects = 200
	// s3PartBytes is the smallest size of a part.
	s3PartBytes = 5 << 20
)

// S3 measures the S3 gateway and, unless versitygwPath is empty, versitygw. keys is the size of the
// large directory, or 0 for no listings. parts is the number of parts in the multipart upload.
func S3(opt Options, versitygwPath string, keys, parts int) (*Bench, error) {
	switch size := opt.LargeBytes; {
	case size < blockBytes || size > maxS3ObjectBytes || size%blockBytes != 0:
		return nil, cfs.Errorf("--object", cfs.Usage, "invalid size %s: want a multiple of 1MiB up to 5GiB", size)
	case keys != 0 && keys < PageKeys:
		return nil, cfs.Errorf("--keys", cfs.Usage, "invalid value %d: want 0, or at least %d", keys, PageKeys)
	case parts < 1 || parts > maxS3Parts:
		return nil, cfs.Errorf("--parts", cfs.Usage, "invalid value %d: want 1 to %d", parts, maxS3Parts)
	}
	_, err := cluster.S3Binary(opt.Cfs)
	if err := cmp.Or(opt.check(maxS3Depth), err, checkPeer("--versitygw", versitygwPath)); err != nil {
		return nil, err
	}
	b := &Bench{
		Name: "s3", Mounts: versitygwPath != "", opt: opt, sizeFlag: "--object", prewriteBytes: prewriteBytes(2, opt.LargeBytes*units.Bytes(opt.Depth)),
		Description: fmt.Sprintf("S3 with %d requests in flight, objects of %s on %d nodes in %s", opt.Depth, opt.LargeBytes, nodes, opt.Dir),
	}
	connect := func(ctx context.Context, r *jobRun) (*s3Load, error) {
		id, secret, err := r.cluster.CreateAccessKey(ctx, 0, 0)
		if err != nil {
			return nil, err
		}
		addr, err := r.startGateway(ctx, func() (*cluster.Gateway, error) { return r.cluster.StartS3(ctx, Gateway, "") })
		l := newS3Load(r, addr, id, secret)
		l.keys, l.parts = keys, parts
		return l, err
	}
	compare := func(op string, work func(*s3Load, context.Context) error) {
		var base *Job
		if versitygwPath != "" {
			base = b.addJob(Job{Op: op, Engine: "versitygw"}, versitygw(versitygwPath).connect, work)
		}
		b.addJob(Job{Op: op, Engine: Gateway, Base: base}, connect, work)
	}
	compare("put", (*s3Load).putLarge)
	compare("get", (*s3Load).getLarge)
	compare("put-4k", (*s3Load).putSmall)
	compare("get-4k", (*s3Load).getSmall)
	b.addJob(Job{Op: "complete", Engine: Gateway}, connect, (*s3Load).complete)
	if keys > 0 {
		b.addJob(Job{Op: ListSmall, Engine: Gateway}, connect, (*s3Load).listSmall)
		b.addJob(Job{Op: ListLarge, Engine: Gateway}, connect, (*s3Load).listLarge)
	}
	return b, nil
}

// s3Load runs a workload in the bucket of one engine.
type s3Load struct {
	*jobRun
	c           *s3client.Client
	bucket      string // its path
	keys, parts int    // the arguments of S3; only the gateway's workloads use them
}

func newS3Load(r *jobRun, addr, id, secret string) *s3Load {
	c := s3client.New(addr, id, secret)
	r.cleanup(func() error { c.Close(); return nil })
	return &s3Load{jobRun: r, c: c, bucket: "/" + r.engine}
}

// pattern is the content of an object. It produces the content when read, and checks it when
// written to.
type pattern struct {
	block     []byte
	off, size int64
}

// Read implements io.Reader.
func (p *pattern) Read(buf []byte) (int, error) {
	if p.off == p.size {
		return 0, io.EOF
	}
	n := copy(buf[:min(int64(len(buf)), p.size-p.off)], p.block[p.off%blockBytes:])
	p.off += int64(n)
	return n, nil
}

// Write implements io.Writer. Comparing only one byte of each buffer keeps the client cheap.
func (p *pattern) Write(buf []byte) (int, error) {
	if len(buf) > 0 && buf[0] != p.block[p.off%blockBytes] {
		return 0, cfs.Errorf("get", cfs.Corrupt, "the byte at offset %d differs from the one written", p.off)
	}
	p.off += int64(len(buf))
	return len(buf), nil
}

// ReadFrom makes io.Copy use a large buffer for a large object.
func (p *pattern) ReadFrom(r io.Reader) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{p}, r, make([]byte, min(p.size, blockBytes)))
}

func (l *s3Load) do(ctx context.Context, method, key string, r s3client.Request) error {
	r.Method, r.Path = method, strings.TrimSuffix(l.bucket+"/"+key, "/")
	_, err := l.c.Do(ctx, r)
	return err
}

// doXML is like do, and decodes the response.
func (l *s3Load) doXML(ctx context.Context, method, key string, r s3client.Request, response any) error {
	var body bytes.Buffer
	r.Response = &body
	if err := l.do(ctx, method, key, r); err != nil {
		return err
	}
	return xml.Unmarshal(body.Bytes(), response)
}

func (l *s3Load) put(ctx context.Context, key string, size int64) error {
	return l.do(ctx, http.MethodPut, key, s3client.Request{Body: &pattern{block: l.block, size: size}, Size: size})
}

func (l *s3Load) get(ctx context.Context, key string, size int64) error {
	content := &pattern{block: l.block, size: size}
	err := l.do(ctx, http.MethodGet, key, s3client.Request{Response: content})
	if err == nil && content.off != size {
		return cfs.Errorf("get "+key, cfs.Corrupt, "%d bytes, want %d", content.off, size)
	}
	return err
}

// transfer measures one request for each large object.
func (l *s3Load) transfer(ctx context.Context, request func(ctx context.Context, key string, size int64) error) error {
	l.sample.Bytes = float64(l.Depth) * float64(l.LargeBytes)
	return l.measure(func() error {
		return l.each(below(l.Depth), func(_, i int) error { return request(ctx, fmt.Sprint("large/", i), int64(l.LargeBytes)) })
	})
}

func (l *s3Load) putLarge(ctx context.Context) error {
	if err := l.do(ctx, http.MethodPut, "", s3client.Request{}); err != nil {
		return err
	}
	return l.transfer(ctx, l.put)
}

func (l *s3Load) getLarge(ctx context.Context) error {
	return l.transfer(ctx, l.get)
}

func (l *s3Load) putSmall(ctx context.Context) error {
	return l.repeat(func(i int) error { return l.put(ctx, fmt.Sprint("put/", i), smallBytes) })
}

func (l *s3Load) getSmall(ctx context.Context) error {
	key := func(i int) string { return fmt.Sprint("get/", i%s3SmallObjects) }
	if err := l.each(below(s3SmallObjects), func(_, i int) error { return l.put(ctx, key(i), smallBytes) }); err != nil {
		return err
	}
	return l.repeat(func(i int) error { return l.get(ctx, key(i), smallBytes) })
}

// complete times CompleteMultipartUpload. Its parts are copies of one object, which take no space.
func (l *s3Load) complete(ctx context.Context) error {
	type part struct {
		PartNumber int
		ETag       string
	}
	var upload struct {
		ID string `xml:"UploadId"`
	}
	err := errors.Join(l.put(ctx, "part", s3PartBytes),
		l.doXML(ctx, http.MethodPost, "multipart", s3client.Request{Query: url.Values{"uploads": {""}}}, &upload))
	if err != nil {
		return err
	}
	list := struct {
		XMLName xml.Name `xml:"CompleteMultipartUpload"`
		Part    []part
	}{Part: make([]part, l.parts)}
	err = l.each(below(l.parts), func(_, i int) error {
		list.Part[i].PartNumber = i + 1
		return l.doXML(ctx, http.MethodPut, "multipart", s3client.Request{
			Query:  url.Values{"uploadId": {upload.ID}, "partNumber": {strconv.Itoa(i + 1)}},
			Header: map[string]string{"x-amz-copy-source": l.bucket + "/part"},
		}, &list.Part[i])
	})
	if err != nil {
		return err
	}
	body, _ := xml.Marshal(list) // Its types are all supported.
	return l.measure(func() error {
		return l.do(ctx, http.MethodPost, "multipart", s3client.Request{
			Query: url.Values{"uploadId": {upload.ID}}, Body: bytes.NewReader(body), Size: int64(len(body)),
		})
	})
}

func (l *s3Load) pages() int { return min(maxS3Pages, l.keys/PageKeys) }

// listSmall lists several directories once each, so that no page is cached.
func (l *s3Load) listSmall(ctx context.Context) error {
	dir := func(page int) string { return fmt.Sprintf("list-%d/", page) }
	for page := range l.pages() {
		if err := l.populate(ctx, l.bucket, dir(page), PageKeys); err != nil {
			return err
		}
	}
	return l.timePages(ctx, func(page int) url.Values { return url.Values{"prefix": {dir(page)}} })
}

// listLarge lists pages that are spread over one directory.
func (l *s3Load) listLarge(ctx context.Context) error {
	const dir = "list/"
	if err := l.populate(ctx, l.bucket, dir, l.keys); err != nil {
		return err
	}
	return l.timePages(ctx, func(page int) url.Values {
		return url.Values{"prefix": {dir}, "start-after": {dir + listedName(l.keys/l.pages()*page)}}
	})
}

func (l *s3Load) timePages(ctx context.Context, query func(page int) url.Values) error {
	for page := range l.pages() {
		var body bytes.Buffer
		r := s3client.Request{Query: query(page), Response: &body}
		r.Query.Set("list-type", "2")
		if err := l.recordLatency(func() error { return l.do(ctx, http.MethodGet, "", r) }); err != nil {
			return err
		}
		if keys := bytes.Count(body.Bytes(), []byte("<Key>")); keys != PageKeys {
			return cfs.Errorf("list", cfs.Corrupt, "a page has %d keys, want %d", keys, PageKeys)
		}
	}
	return nil
}
