package s3

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/sdk"
)

// protocol is one user's access to a bucket. Names have the form "dir/file".
type protocol interface {
	read(name string) (string, error)
	write(name, data string) error
	remove(name string) error
	list(dir string) ([]string, error)
}

// posixProtocol is a protocol that writes in place, and can change modes.
type posixProtocol interface {
	protocol
	chmod(name string, mode uint32) error
	mkdir(name string, mode uint32) error
}

type s3Protocol struct {
	*gateway
	name string // of the bucket
}

func (p s3Protocol) read(name string) (string, error) { return p.tryGet(p.name, name) }
func (p s3Protocol) write(name, data string) error    { return errOf(p.tryPut(p.name, name, data)) }
func (p s3Protocol) remove(name string) error         { return p.deleteKey(p.name, name) }

func (p s3Protocol) list(dir string) (names []string, _ error) {
	out, err := p.ListObjectsV2(p.t.Context(), &awss3.ListObjectsV2Input{Bucket: &p.name, Prefix: new(strings.TrimPrefix(dir+"/", "./")), Delimiter: new("/")})
	if err != nil {
		return nil, err
	}
	for _, key := range merge(p.t, out.Contents, out.CommonPrefixes) {
		names = append(names, path.Base(key))
	}
	return names, nil
}

func (p s3Protocol) writeInParts(name, data string) error {
	out, err := p.CreateMultipartUpload(p.t.Context(), &awss3.CreateMultipartUploadInput{Bucket: &p.name, Key: &name})
	if err != nil {
		return err
	}
	u := testUpload{p.name, name, *out.UploadId}
	part, err := u.tryPart(p.gateway, 1, data)
	if err == nil {
		_, err = p.CompleteMultipartUpload(p.t.Context(), u.completion(types.CompletedPart{PartNumber: new(int32(1)), ETag: part.ETag}))
	}
	if err != nil {
		must(p.t, u.abort(p.gateway))
	}
	return err
}

type sdkProtocol struct {
	ctx context.Context
	c   *sdk.Client
}

func (p sdkProtocol) write(name, data string) error {
	return p.c.WriteFile(p.ctx, name, []byte(data), 0o644)
}
func (p sdkProtocol) remove(name string) error { return p.c.Remove(p.ctx, name) }
func (p sdkProtocol) chmod(name string, mode uint32) error {
	return p.c.Chmod(p.ctx, name, os.FileMode(mode))
}
func (p sdkProtocol) mkdir(name string, mode uint32) error {
	return p.c.Mkdir(p.ctx, name, os.FileMode(mode))
}

func (p sdkProtocol) read(name string) (string, error) {
	data, err := p.c.ReadFile(p.ctx, name)
	return string(data), err
}

func (p sdkProtocol) list(dir string) (names []string, _ error) {
	entries, err := p.c.ReadDir(p.ctx, dir)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

type nfsProtocol struct {
	ctx  context.Context
	c    *nfsclient.Client
	root nfsclient.Handle
}

// serveNFS exports a directory of the cluster, and mounts it for each user.
func serveNFS(t *testing.T, c *client.Client, dir string, users []*modelUser) (stop func()) {
	ctx := t.Context()
	server := value(nfs.Start(ctx, nfs.Config{Client: c, Key: value(c.GatewayKey(ctx, "nfs")), Listen: "127.0.0.1:0", Exports: []nfs.Export{{Path: dir}}}))
	conn := value(nfsclient.Dial(ctx, server.Addr().String()))
	for _, u := range users {
		u.posix[1] = nfsProtocol{ctx, conn.As(nfsclient.Cred{UID: u.uid, GID: u.gid}), value(conn.Mount(ctx, dir))}
	}
	return func() {
		conn.Close()
		must(t, server.Close(ctx))
	}
}

// at calls use with the handle of a path.
func (p nfsProtocol) at(name string, use func(nfsclient.Handle) error) (err error) {
	h := p.root
	for component := range strings.SplitSeq(name, "/") {
		if h, _, err = p.c.Lookup(p.ctx, h, component); err != nil {
			return err
		}
	}
	return use(h)
}

func (p nfsProtocol) read(name string) (string, error) {
	buf, n := make([]byte, mixedQuotaBytes), 0
	err := p.at(name, func(h nfsclient.Handle) (err error) {
		n, _, err = p.c.Read(p.ctx, h, buf, 0)
		return err
	})
	return string(buf[:n]), err
}

func (p nfsProtocol) write(name, data string) error {
	return p.at(path.Dir(name), func(dir nfsclient.Handle) error {
		f, err := p.c.Create(p.ctx, dir, path.Base(name), nfsclient.SetAttr{Mode: new(uint32(0o644)), Size: new(uint64(0))}, false)
		if err != nil {
			return err
		}
		return cmp.Or(errOf(p.c.Write(p.ctx, f.Handle, []byte(data), 0, nfsclient.Unstable)), errOf(p.c.Commit(p.ctx, f.Handle)))
	})
}

func (p nfsProtocol) remove(name string) error {
	return p.at(path.Dir(name), func(dir nfsclient.Handle) error { return errOf(p.c.Remove(p.ctx, dir, path.Base(name))) })
}

func (p nfsProtocol) chmod(name string, mode uint32) error {
	return p.at(name, func(h nfsclient.Handle) error { return errOf(p.c.SetAttr(p.ctx, h, nfsclient.Mode(mode))) })
}

func (p nfsProtocol) mkdir(name string, mode uint32) error {
	return errOf(p.c.Mkdir(p.ctx, p.root, name, nfsclient.Mode(mode)))
}

func (p nfsProtocol) list(dir string) (names []string, _ error) {
	err := p.at(dir, func(h nfsclient.Handle) error {
		entries, err := p.c.ReadDir(p.ctx, h, new(nfsclient.Cursor), 8192, false)
		for _, e := range entries {
			if e.Name != "." && e.Name != ".." {
				names = append(names, e.Name)
			}
		}
		return err
	})
	return names, err
}

// The outcomes of a call.
const (
	succeeded = "ok"
	forbidden = "forbidden"
	missing   = "missing"
	overQuota = "over quota"
)

func outcomeOf(err error) string {
	is := func(code string, targets ...error) bool {
		return codeOf(err) == code || slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	switch {
	case err == nil:
		return succeeded
	case is("AccessDenied", os.ErrPermission, nfsclient.ErrAcces, nfsclient.ErrPerm):
		return forbidden
	case is("NoSuchKey", os.ErrNotExist, nfsclient.ErrNoEnt):
		return missing
	case is("QuotaExceeded"):
		return overQuota
	}
	return err.Error()
}
