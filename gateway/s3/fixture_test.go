package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/vfs"
	"github.com/claudefs/claudefs/wire"
)

func TestMain(m *testing.M) {
	os.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	debug.SetGCPercent(400) // The SDK allocates much and keeps little.
	if err := testcluster.Main(m.Run); err != nil {
		log.Fatal(err)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// value returns the result of a call that must succeed.
func value[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func errOf[T any](_ T, err error) error { return err }

// codeOf returns the S3 error code of err, or "" if it is nil.
func codeOf(err error) string {
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		return api.ErrorCode()
	} else if err != nil {
		return err.Error()
	}
	return ""
}

func wantCode(t testing.TB, err error, code string) {
	t.Helper()
	if codeOf(err) != code {
		t.Errorf("error = %v, want %q", err, code)
	}
}

// connect returns a client of the cluster.
func connect(t testing.TB, cfg client.Config) *client.Client {
	t.Helper()
	cfg.Servers = []string{os.Getenv("CFS_SERVER")}
	c, err := client.New(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() { c.Close(context.Background()) })
	return c
}

// gateway is a Server with an S3 client, which makes no retries.
type gateway struct {
	*awss3.Client
	t       testing.TB
	server  *Server
	metrics *prometheus.Registry // of the gateway and of its client's requests
	url     string
	http    *http.Client
	key     cfs.AccessKey
	admin   *admin.Client
	// posix is the gateway's root as another client sees it.
	posix *vfs.FS
}

// start starts a gateway, by default with a new world-writable root and umask 022, which also
// applies to buckets. Its S3 client has a key of user 0.
func start(t testing.TB, cfg Config) *gateway {
	t.Helper()
	g := &gateway{t: t, metrics: prometheus.NewRegistry(), http: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 32}}}
	other := connect(t, client.Config{WriteBehind: true})
	if cfg.Root == "" {
		name := fmt.Sprintf("test-%x", rand.Uint64())
		must(t, errOf(other.Create(t.Context(), cfs.Cred{Enforce: true}, cfs.RootIno, name, cfs.ModeDir|0o1777, 0, "", true)))
		cfg.Root, cfg.Umask = "/"+name, cmp.Or(cfg.Umask, 0o022)
		cfg.BucketsFollowUmask = true
	}
	g.posix = value(vfs.New(t.Context(), other, vfs.Export{Path: cfg.Root, Sync: true, Squash: vfs.SquashNone}))
	t.Cleanup(func() { must(t, g.posix.Close(context.Background())) })
	cfg.Client = connect(t, client.Config{NoExclusiveLeases: true, WireMetrics: wire.NewMetrics(g.metrics), Traces: optrace.New(0, 64)})
	cfg.Listen, cfg.Registerer = "127.0.0.1:0", g.metrics
	var err error
	g.server, err = Start(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() {
		g.http.CloseIdleConnections()
		must(t, g.server.Close(context.Background()))
	})
	if g.url = "http://" + g.server.Addr().String(); cfg.TLS != nil {
		g.url = "https://" + g.server.Addr().String()
	}
	g.admin = value(admin.New(admin.Config{Servers: []string{os.Getenv("CFS_SERVER")}, Timeout: time.Minute}))
	t.Cleanup(func() { g.admin.Close() })
	return g.as(0, 0)
}

// another starts a second gateway with the same root.
func (g *gateway) another() *gateway { return start(g.t, g.server.cfg) }

// as returns a view of g whose S3 client has a new key.
func (g *gateway) as(uid, gid uint32, groups ...uint32) *gateway {
	return g.with(value(g.admin.CreateAccessKey(g.t.Context(), cfs.AccessKey{UID: uid, GID: gid, Groups: groups})))
}

// with returns a view of g whose S3 client signs with key, or not at all if key is zero.
func (g *gateway) with(key cfs.AccessKey) *gateway {
	view := *g
	var signer aws.CredentialsProvider = aws.AnonymousCredentials{}
	if view.key = key; key.ID != "" {
		signer = credentials.NewStaticCredentialsProvider(key.ID, key.Secret, "")
	}
	view.Client = awss3.New(awss3.Options{
		BaseEndpoint: &g.url, Region: DefaultRegion, Credentials: signer, UsePathStyle: true, HTTPClient: g.http,
		Retryer:                    aws.NopRetryer{},
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenSupported,
		ResponseChecksumValidation: aws.ResponseChecksumValidationWhenSupported,

		DisableLogOutputChecksumValidationSkipped: true,
	})
	return &view
}

// bucket creates a bucket and returns its name.
func (g *gateway) bucket() string {
	g.t.Helper()
	name := fmt.Sprintf("bucket-%x", rand.Uint32())
	must(g.t, errOf(g.CreateBucket(g.t.Context(), &awss3.CreateBucketInput{Bucket: &name})))
	return name
}

func (g *gateway) tryPut(bucket, key, content string) (*awss3.PutObjectOutput, error) {
	return g.PutObject(g.t.Context(), &awss3.PutObjectInput{Bucket: &bucket, Key: &key, Body: strings.NewReader(content)})
}

// put stores an object and returns its ETag.
func (g *gateway) put(bucket, key, content string) string {
	g.t.Helper()
	out, err := g.tryPut(bucket, key, content)
	must(g.t, err)
	return *out.ETag
}

func (g *gateway) tryGet(bucket, key string) (string, error) {
	out, err := g.GetObject(g.t.Context(), &awss3.GetObjectInput{Bucket: &bucket, Key: &key})
	if err != nil {
		return "", err
	}
	defer out.Body.Close()
	content, err := io.ReadAll(out.Body)
	return string(content), err
}

// get returns an object's data, after the SDK has verified its checksum.
func (g *gateway) get(bucket, key string) string {
	g.t.Helper()
	content, err := g.tryGet(bucket, key)
	must(g.t, err)
	return content
}

// stat returns the attributes of a path below the root.
func (g *gateway) stat(name string) (cfs.Attr, error) {
	return g.posix.Resolve(g.t.Context(), cfs.Cred{}, "/"+name, vfs.NoFollow)
}

// mkdirAll creates a directory below the root through POSIX.
func (g *gateway) mkdirAll(name string) cfs.Ino {
	g.t.Helper()
	if attr, err := g.stat(name); err == nil {
		return attr.Ino
	}
	r, err := g.posix.Mkdir(g.t.Context(), cfs.Cred{}, g.mkdirAll(path.Dir(name)), path.Base(name), 0o755)
	must(g.t, err)
	return r.Attr.Ino
}

// writeFile creates or overwrites a file below the root through POSIX.
func (g *gateway) writeFile(name, content string) {
	g.t.Helper()
	ctx := g.t.Context()
	f, _, err := g.posix.Create(ctx, cfs.Cred{}, g.mkdirAll(path.Dir(name)), path.Base(name), 0o644, syscall.O_WRONLY|syscall.O_TRUNC)
	must(g.t, err)
	must(g.t, errors.Join(errOf(f.WriteAt(ctx, []byte(content), 0)), f.Sync(ctx), f.Close(ctx)))
}

// chmod sets the owner, group and mode of a path below the root.
func (g *gateway) chmod(name string, uid, gid, mode uint32) {
	g.t.Helper()
	to := cfs.Attr{UID: uid, GID: gid, Mode: mode}
	must(g.t, errOf(g.posix.SetAttr(g.t.Context(), cfs.Cred{}, value(g.stat(name)).Ino, cfs.SetUID|cfs.SetGID|cfs.SetMode, to)))
}

// metric returns the sum of a metric's series that have all the given label values. For a histogram
// it counts the observations.
func (g *gateway) metric(name string, labels ...string) (sum float64) {
	for _, family := range value(g.metrics.Gather()) {
		for _, m := range family.Metric {
			var values []string
			for _, l := range m.Label {
				values = append(values, l.GetValue())
			}
			if family.GetName() == name && !slices.ContainsFunc(labels, func(l string) bool { return !slices.Contains(values, l) }) {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return sum
}
