package costs

import (
	"bytes"
	"context"
	"encoding/xml"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/s3client"
)

// bucket is topDir as the gateway serves it.
const bucket = "/" + topDir

func startS3(ctx context.Context, c *cluster.Cluster, name string, uid int) (*instance, error) {
	id, secret, err := c.CreateAccessKey(ctx, uid, uid)
	if err != nil {
		return nil, err
	}
	g, err := c.StartS3(ctx, name, "", "--umask", "000")
	if err != nil {
		return nil, err
	}
	client := s3client.New(g.Addr, id, secret)
	return &instance{
		pid: g.PID(),
		stop: func() error {
			client.Close()
			g.Stop()
			return nil
		},
		enter: func(ctx context.Context, dir string) (driver, func(), error) {
			_, err := client.Do(ctx, s3client.Request{Method: http.MethodHead, Path: bucket})
			return &s3Driver{c: client, prefix: dir + "/"}, func() {}, err
		},
	}, nil
}

// s3Driver makes one request at a time for the keys with a prefix.
type s3Driver struct {
	c      *s3client.Client
	prefix string
}

func (d *s3Driver) path(name string) string { return bucket + "/" + d.prefix + name }

func (d *s3Driver) do(ctx context.Context, method, name string, r s3client.Request) error {
	r.Method, r.Path = method, d.path(name)
	_, err := d.c.Do(ctx, r)
	return err
}

// list needs one page for listedFiles.
func (d *s3Driver) list(ctx context.Context) ([]int64, error) {
	var body bytes.Buffer
	query := url.Values{"list-type": {"2"}, "prefix": {d.prefix}, "delimiter": {"/"}}
	if _, err := d.c.Do(ctx, s3client.Request{Method: http.MethodGet, Path: bucket, Query: query, Response: &body}); err != nil {
		return nil, err
	}
	var page struct {
		Sizes []int64 `xml:"Contents>Size"`
	}
	err := xml.Unmarshal(body.Bytes(), &page)
	return page.Sizes, err
}

func (d *s3Driver) open(ctx context.Context, name string) (int64, error) {
	header, err := d.c.Do(ctx, s3client.Request{Method: http.MethodHead, Path: d.path(name)})
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(header.Get("Content-Length"), 10, 64)
}

func (d *s3Driver) read(ctx context.Context, name string, buf []byte) error {
	var body bytes.Buffer
	body.Grow(len(buf) + bytes.MinRead)
	err := d.do(ctx, http.MethodGet, name, s3client.Request{Response: &body})
	if err == nil && body.Len() != len(buf) {
		return fmt.Errorf("the object has %d bytes, want %d", body.Len(), len(buf))
	}
	copy(buf, body.Bytes())
	return err
}

func (d *s3Driver) write(ctx context.Context, name string, data []byte) error {
	return d.do(ctx, http.MethodPut, name, s3client.Request{Body: bytes.NewReader(data), Size: int64(len(data))})
}

// rename copies and deletes, as "aws s3 mv" does.
func (d *s3Driver) rename(ctx context.Context, from, to string) error {
	if err := d.do(ctx, http.MethodPut, to, s3client.Request{Header: map[string]string{"x-amz-copy-source": d.path(from)}}); err != nil {
		return err
	}
	return d.remove(ctx, from)
}

func (d *s3Driver) remove(ctx context.Context, name string) error {
	return d.do(ctx, http.MethodDelete, name, s3client.Request{})
}

// sync has nothing to do, because each change is durable when it returns.
func (d *s3Driver) sync(context.Context, []string) error { return nil }
