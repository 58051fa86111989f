package perf

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/s3client"
	"github.com/claudefs/claudefs/sdk"
)

const (
	opListSmall, opListLarge = "list-small", "list-large"

	// s3PageKeys is the size of a page, and of a small directory.
	s3PageKeys = 1000
	// maxS3Pages bounds the pages that a listing workload times.
	maxS3Pages = 15
	// s3SmallObjects is the number of objects that get-4k cycles through.
	s3SmallObjects = 200
	// s3PartBytes is the smallest size of a part.
	s3PartBytes = 5 << 20
)

// s3Workload is one workload of BenchS3.
type s3Workload struct {
	name        string
	run         func(*s3Load, context.Context) (Values, error)
	gatewayOnly bool
}

// s3Workloads returns the workloads in their order. Each uses the objects of the earlier ones.
func s3Workloads(cfg *S3Config) []s3Workload {
	all := []s3Workload{
		{"put", (*s3Load).putLarge, false}, {"get", (*s3Load).getLarge, false},
		{"put-4k", (*s3Load).putSmall, false}, {"get-4k", (*s3Load).getSmall, false},
		{"complete", (*s3Load).complete, true},
	}
	if cfg.Keys > 0 {
		all = append(all, s3Workload{opListSmall, (*s3Load).listSmall, true}, s3Workload{opListLarge, (*s3Load).listLarge, true})
	}
	return all
}

// s3Load runs workloads in one bucket of a server.
type s3Load struct {
	cfg     *S3Config
	server  s3Server
	servers []string // of the cluster
	bucket  string   // its path
	block   []byte   // the content of each MiB of an object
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
	n := copy(buf[:min(int64(len(buf)), p.size-p.off)], p.block[p.off%largeBytes:])
	p.off += int64(n)
	return n, nil
}

// Write implements io.Writer. Comparing only one byte of each buffer keeps the client cheap.
func (p *pattern) Write(buf []byte) (int, error) {
	if len(buf) > 0 && buf[0] != p.block[p.off%largeBytes] {
		return 0, cfs.Errorf("get", cfs.Corrupt, "the byte at offset %d differs from the one written", p.off)
	}
	p.off += int64(len(buf))
	return len(buf), nil
}

// ReadFrom makes io.Copy use a large buffer for a large object.
func (p *pattern) ReadFrom(r io.Reader) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{p}, r, make([]byte, min(p.size, largeBytes)))
}

func (l *s3Load) do(ctx context.Context, method, key string, r s3client.Request) error {
	r.Method, r.Path = method, strings.TrimSuffix(l.bucket+"/"+key, "/")
	_, err := l.server.client.Do(ctx, r)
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

// each makes numbered requests from cfg.Depth workers while more reports true for the next number.
// It returns how many it has made.
func (l *s3Load) each(more func(i int) bool, request func(i int) error) (float64, error) {
	var next, done atomic.Int64
	err := inParallel(l.cfg.Depth, func(_ int, stop *atomic.Bool) error {
		for i := int(next.Add(1) - 1); !stop.Load() && more(i); i = int(next.Add(1) - 1) {
			if err := request(i); err != nil {
				return err
			}
			done.Add(1)
		}
		return nil
	})
	return float64(done.Load()), err
}

func below(n int) func(int) bool { return func(i int) bool { return i < n } }

// measure times one request for each large object, or requests for cfg.Runtime.
func (l *s3Load) measure(large bool, request func(i int) error) (Values, error) {
	_, cpuBefore, err := cpuTimes(os.Getpid(), l.server.pids)
	if err != nil {
		return nil, err
	}
	start, more := time.Now(), below(l.cfg.Depth)
	if !large {
		more = func(i int) bool { return i == 0 || time.Since(start) < time.Duration(l.cfg.Runtime) }
	}
	requests, err := l.each(more, request)
	seconds := time.Since(start).Seconds()
	_, cpuAfter, cpuErr := cpuTimes(os.Getpid(), l.server.pids)
	v := Values{IOPS: requests / seconds, ServerCPU: micros(cpuAfter-cpuBefore) / requests}
	if bytes := requests * float64(l.cfg.ObjectBytes); large {
		v = Values{BytesPerSecond: bytes / seconds, ServerCorePerGB: (cpuAfter - cpuBefore).Seconds() / bytes * 1e9}
	}
	return v, errors.Join(err, cpuErr)
}

func (l *s3Load) putLarge(ctx context.Context) (Values, error) {
	if err := l.do(ctx, http.MethodPut, "", s3client.Request{}); err != nil {
		return nil, err
	}
	return l.measure(true, func(i int) error { return l.put(ctx, fmt.Sprint("large/", i), int64(l.cfg.ObjectBytes)) })
}

func (l *s3Load) getLarge(ctx context.Context) (Values, error) {
	return l.measure(true, func(i int) error { return l.get(ctx, fmt.Sprint("large/", i), int64(l.cfg.ObjectBytes)) })
}

func (l *s3Load) putSmall(ctx context.Context) (Values, error) {
	return l.measure(false, func(i int) error { return l.put(ctx, fmt.Sprint("put/", i), smallBytes) })
}

func (l *s3Load) getSmall(ctx context.Context) (Values, error) {
	key := func(i int) string { return fmt.Sprint("get/", i%s3SmallObjects) }
	if _, err := l.each(below(s3SmallObjects), func(i int) error { return l.put(ctx, key(i), smallBytes) }); err != nil {
		return nil, err
	}
	return l.measure(false, func(i int) error { return l.get(ctx, key(i), smallBytes) })
}

// complete times CompleteMultipartUpload. Its parts are copies of one object, which take no space.
func (l *s3Load) complete(ctx context.Context) (Values, error) {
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
		return nil, err
	}
	list := struct {
		XMLName xml.Name `xml:"CompleteMultipartUpload"`
		Part    []part
	}{Part: make([]part, l.cfg.Parts)}
	_, err = l.each(below(l.cfg.Parts), func(i int) error {
		list.Part[i].PartNumber = i + 1
		return l.doXML(ctx, http.MethodPut, "multipart", s3client.Request{
			Query:  url.Values{"uploadId": {upload.ID}, "partNumber": {strconv.Itoa(i + 1)}},
			Header: map[string]string{"x-amz-copy-source": l.bucket + "/part"},
		}, &list.Part[i])
	})
	if err != nil {
		return nil, err
	}
	body, _ := xml.Marshal(list) // Its types are all supported.
	start := time.Now()
	err = l.do(ctx, http.MethodPost, "multipart", s3client.Request{
		Query: url.Values{"uploadId": {upload.ID}}, Body: bytes.NewReader(body), Size: int64(len(body)),
	})
	return Values{Seconds: time.Since(start).Seconds()}, err
}

func (l *s3Load) pages() int { return min(maxS3Pages, l.cfg.Keys/s3PageKeys) }

func listedName(i int) string { return fmt.Sprintf("%09d", i) }

// listSmall lists several directories once each, so that no page is cached.
func (l *s3Load) listSmall(ctx context.Context) (Values, error) {
	dir := func(page int) string { return fmt.Sprintf("list-%d/", page) }
	for page := range l.pages() {
		if err := l.createFiles(ctx, dir(page), s3PageKeys); err != nil {
			return nil, err
		}
	}
	return l.timePages(ctx, func(page int) url.Values { return url.Values{"prefix": {dir(page)}} })
}

// listLarge lists pages that are spread over one directory.
func (l *s3Load) listLarge(ctx context.Context) (Values, error) {
	const dir = "list/"
	if err := l.createFiles(ctx, dir, l.cfg.Keys); err != nil {
		return nil, err
	}
	return l.timePages(ctx, func(page int) url.Values {
		return url.Values{"prefix": {dir}, "start-after": {dir + listedName(l.cfg.Keys/l.pages()*page)}}
	})
}

// createFiles fills a directory with empty files, whose numbers start at 1.
func (l *s3Load) createFiles(ctx context.Context, dir string, n int) error {
	c, err := sdk.Dial(ctx, sdk.Config{Servers: l.servers, DisableTLS: true, Root: l.bucket, User: &sdk.User{}, WriteBehind: true, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	err = c.Mkdir(ctx, dir, 0o755)
	for i := 1; i <= n && err == nil; i++ {
		err = c.WriteFile(ctx, dir+listedName(i), nil, 0o644)
	}
	return errors.Join(err, c.Close(ctx))
}

func (l *s3Load) timePages(ctx context.Context, query func(page int) url.Values) (Values, error) {
	var times []float64
	for page := range l.pages() {
		var body bytes.Buffer
		r := s3client.Request{Query: query(page), Response: &body}
		r.Query.Set("list-type", "2")
		start := time.Now()
		if err := l.do(ctx, http.MethodGet, "", r); err != nil {
			return nil, err
		}
		times = append(times, micros(time.Since(start)))
		if keys := bytes.Count(body.Bytes(), []byte("<Key>")); keys != s3PageKeys {
			return nil, cfs.Errorf("list", cfs.Corrupt, "a page has %d keys, want %d", keys, s3PageKeys)
		}
	}
	median, _ := Median(times)
	return Values{P50: median}, nil
}
