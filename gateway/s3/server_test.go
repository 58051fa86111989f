package s3

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/s3/internal/transport"
	"github.com/claudefs/claudefs/internal/testkit"
)

// logBuffer collects a log.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func TestAccessKeyLifeCycle(t *testing.T) {
	t.Parallel() // It mostly waits for a cached key to expire.
	log := new(logBuffer)
	g := start(t, Config{Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))})
	b, other := g.bucket(), g.another()
	g.put(b, "key", "data")
	user := g.as(1000, 1000)
	views := []*gateway{user, other.with(user.key)}
	for _, view := range views {
		view.get(b, "key")
	}
	wantCode(t, errOf(g.with(cfs.AccessKey{ID: user.key.ID, Secret: g.key.Secret}).tryPut(b, "key", "other")), "SignatureDoesNotMatch")
	wantCode(t, errOf(g.with(cfs.AccessKey{ID: "admin", Secret: "admin"}).tryGet(b, "key")), "InvalidAccessKeyId")
	wantCode(t, errOf(g.with(cfs.AccessKey{}).tryGet(b, "key")), "AccessDenied")
	must(t, g.admin.RemoveAccessKey(t.Context(), user.key.ID))
	for _, view := range views {
		testkit.Eventually(t, "the removed key is refused", func() bool { return codeOf(errOf(view.tryGet(b, "key"))) == "InvalidAccessKeyId" })
	}
	if got := g.get(b, "key"); got != "data" {
		t.Errorf("the object is %q", got)
	}
	log.mu.Lock()
	defer log.mu.Unlock()
	if text := log.text.String(); !strings.Contains(text, user.key.ID) || strings.Contains(text, user.key.Secret) || strings.Contains(text, g.key.Secret) {
		t.Errorf("want key IDs and no secrets in the log:\n%s", text)
	}
}

// send makes a request without signing it, and returns the status and the body.
func (g *gateway) send(method, target, body string) (int, string) {
	resp := value(g.http.Do(value(http.NewRequestWithContext(g.t.Context(), method, target, strings.NewReader(body)))))
	defer resp.Body.Close()
	return resp.StatusCode, string(value(io.ReadAll(resp.Body)))
}

func (g *gateway) presignPut(bucket, key string) *v4.PresignedHTTPRequest {
	return value(awss3.NewPresignClient(g.Client).PresignPutObject(g.t.Context(), &awss3.PutObjectInput{Bucket: &bucket, Key: &key}))
}

func TestSignaturesWithSpecialCharactersAndProxies(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	b := g.bucket()
	// The proxy keeps the Host header, as a load balancer must.
	proxy := httptest.NewServer(&httputil.ReverseProxy{Transport: g.http.Transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(value(url.Parse(g.url)))
		r.SetXForwarded()
		r.Out.Host = r.In.Host
		r.Out.Header.Set("X-Forwarded-Port", "443")
		r.Out.Header.Set("Via", "1.1 proxy")
	}})
	defer proxy.Close()
	proxied := *g
	proxied.url = proxy.URL
	keys := []string{"a b", "a+b", "a%20b", "100%", "a%2Fb", "q?x=1&y", "#hash", "semi;colon,", "(*)'!", "~:@=$", `back\slash"<>`, "[]{}|^`", "dir /ü 日本😀", "trailing ", "UPPER", "..."}
	for _, via := range []*gateway{g, proxied.with(g.key)} {
		for _, key := range keys {
			via.put(b, key, "signed")
			if status, body := via.send(http.MethodPut, via.presignPut(b, key).URL, key); status != http.StatusOK {
				t.Errorf("presigned PUT of %q: %d %s", key, status, body)
			}
			get := value(awss3.NewPresignClient(via.Client).PresignGetObject(ctx, &awss3.GetObjectInput{
				Bucket: &b, Key: &key, ResponseContentDisposition: new(`attachment; filename="a b+c"`),
			}))
			if _, body := via.send(http.MethodGet, get.URL, ""); body != key || via.get(b, key) != key {
				t.Errorf("presigned GET of %q: %s", key, body)
			}
			must(t, errOf(g.stat(b+"/"+key)))
			wantKeys(t, key, listAll(b, listQuery{prefix: key, pageSize: 10}, via), key)
		}
	}
	if status, _ := g.send(http.MethodPut, strings.Replace(g.presignPut(b, "one").URL, "/one", "/two", 1), ""); status != http.StatusForbidden {
		t.Errorf("a URL signed for another key: status %d", status)
	}
	wantKeys(t, "all", listAll(b, listQuery{pageSize: 100}, g), slices.Sorted(slices.Values(keys))...)
}

func TestBucketInHost(t *testing.T) {
	g := start(t, Config{Domain: "s3.localhost"})
	b, large := g.bucket(), strings.Repeat("x", transport.MaxDocumentBytes+1)
	toGateway := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, g.server.Addr().String())
	}}
	must(t, errOf(g.PutObject(t.Context(), &awss3.PutObjectInput{Bucket: &b, Key: new("key"), Body: strings.NewReader(large)}, func(o *awss3.Options) {
		o.BaseEndpoint, o.UsePathStyle, o.HTTPClient = new("http://s3.localhost"), false, &http.Client{Transport: toGateway}
	})))
	if g.get(b, "key") != large {
		t.Error("the object differs")
	}
}

// Over TLS the SDK sends aws-chunked bodies with the checksum in a trailer.
func TestSDKOverTLS(t *testing.T) {
	donor := httptest.NewTLSServer(nil)
	donor.Close()
	g, ctx := start(t, Config{TLS: &tls.Config{Certificates: donor.TLS.Certificates}}), t.Context()
	g.http.Transport = donor.Client().Transport
	b, content := g.bucket(), strings.Repeat("0123456789", 30_000)
	for _, algorithm := range []types.ChecksumAlgorithm{"", "CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256"} {
		// The SDK cannot seek in this body.
		body := io.MultiReader(strings.NewReader(content))
		must(t, errOf(g.PutObject(ctx, &awss3.PutObjectInput{Bucket: &b, Key: new("key"), Body: body, ContentLength: new(int64(len(content))), ChecksumAlgorithm: algorithm})))
		if g.get(b, "key") != content {
			t.Errorf("%q: the object differs", algorithm)
		}
	}
	upload := value(g.CreateMultipartUpload(ctx, &awss3.CreateMultipartUploadInput{Bucket: &b, Key: new("parts")}))
	part := value(g.UploadPart(ctx, &awss3.UploadPartInput{Bucket: &b, Key: upload.Key, UploadId: upload.UploadId, PartNumber: new(int32(1)), Body: strings.NewReader(content)}))
	value(g.CompleteMultipartUpload(ctx, &awss3.CompleteMultipartUploadInput{
		Bucket: &b, Key: upload.Key, UploadId: upload.UploadId,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: new(int32(1)), ETag: part.ETag}}},
	}))
	plainOnly := `{"Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::%s/*","Condition":{"Bool":{"aws:SecureTransport":"false"}}}]}`
	value(g.PutBucketPolicy(ctx, &awss3.PutBucketPolicyInput{Bucket: &b, Policy: new(fmt.Sprintf(plainOnly, b))}))
	if g.as(1000, 1000).get(b, "parts") != content {
		t.Error("the multipart object differs")
	}
	wantCode(t, errOf(start(t, Config{Root: g.server.cfg.Root}).as(1000, 1000).tryGet(b, "parts")), "AccessDenied")
}

// rawConn is a connection on which a test writes requests by hand.
type rawConn struct {
	net.Conn
	host      string
	responses *bufio.Reader
}

func (g *gateway) dialRaw() *rawConn {
	nc := value(net.Dial("tcp", g.server.Addr().String()))
	g.t.Cleanup(func() { nc.Close() })
	return &rawConn{nc, g.server.Addr().String(), bufio.NewReader(nc)}
}

func (c *rawConn) request(method, target, headers, body string) {
	value(fmt.Fprintf(c, "%s %s HTTP/1.1\r\nHost: %s\r\n%s\r\n%s", method, value(url.Parse(target)).RequestURI(), c.host, headers, body))
}

func (c *rawConn) wantResponse(t testing.TB, status int, code string) {
	t.Helper()
	resp, err := http.ReadResponse(c.responses, nil)
	must(t, err)
	if body := value(io.ReadAll(resp.Body)); resp.StatusCode != status || !bytes.Contains(body, []byte(code)) {
		t.Errorf("response %d %s, want %d %s", resp.StatusCode, body, status, code)
	}
}

func TestRequestBodies(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	const chunked = "Transfer-Encoding: chunked\r\n"

	// A refused body is not taken for the next request.
	c := g.dialRaw()
	c.request("PUT", "/"+b+"/key", chunked, "4\r\ndata\r\n0\r\n\r\n")
	c.wantResponse(t, 403, "AccessDenied")
	// An object may have the content type of a form.
	c = g.dialRaw()
	c.request("PUT", g.presignPut(b, "form").URL, "Content-Type: multipart/form-data; boundary=x\r\nContent-Length: 4\r\n", "data")
	c.wantResponse(t, 200, "")

	c.request("PUT", g.presignPut(b, "cut").URL, "Content-Length: 100000\r\n", strings.Repeat("x", 50000))
	must(t, c.Conn.(*net.TCPConn).CloseWrite())
	c.wantResponse(t, 400, "IncompleteBody")

	c = g.dialRaw()
	c.request("POST", "/"+b+"?delete", "Content-Length: 5000000000\r\n", strings.Repeat("x", 10000))
	c.wantResponse(t, 400, "MaxMessageLengthExceeded")
	c = g.dialRaw()
	c.request("PUT", "/"+b+"/form?tagging", chunked, "fffffff\r\n"+strings.Repeat("x", transport.MaxDocumentBytes+1))
	c.wantResponse(t, 400, "MaxMessageLengthExceeded")
	c = g.dialRaw()
	c.request("GET", "/", "Content-Length: x\r\n", "")
	c.wantResponse(t, 400, "BadRequest")
	wantKeys(t, "keys", listAll(b, listQuery{pageSize: 10}, g), "form")
}

func TestRequestLimitAndShutdown(t *testing.T) {
	g := start(t, Config{})
	b, limited := g.bucket(), start(t, Config{Root: g.server.cfg.Root, MaxRequests: 2})
	half := strings.Repeat("x", 20000)
	finished, abandoned := limited.dialRaw(), limited.dialRaw()
	finished.request("PUT", limited.presignPut(b, "finished").URL, "Content-Length: 40000\r\n", half)
	abandoned.request("PUT", limited.presignPut(b, "abandoned").URL, "Content-Length: 40000\r\n", half)
	testkit.Eventually(t, "both uploads have begun", func() bool { return limited.metric("claudefs_s3_requests_in_flight") == 2 })
	wantCode(t, errOf(limited.tryGet(b, "key")), "SlowDown")
	limited.http.CloseIdleConnections()

	value(io.WriteString(finished, half))
	finished.wantResponse(t, 200, "")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	must(t, limited.server.Close(ctx))
	wantKeys(t, "keys", listAll(b, listQuery{pageSize: 10}, g), "finished")
}

func TestReadOnly(t *testing.T) {
	g := start(t, Config{})
	b, reader := g.bucket(), start(t, Config{Root: g.server.cfg.Root, ReadOnly: true})
	g.put(b, "key", "data")
	wantCode(t, errOf(reader.tryPut(b, "key", "")), "AccessDenied")
	wantCode(t, errOf(reader.DeleteBucketPolicy(t.Context(), &awss3.DeleteBucketPolicyInput{Bucket: &b})), "AccessDenied")
	if got := reader.get(b, "key"); got != "data" {
		t.Errorf("the object is %q", got)
	}
}

func TestMetrics(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	g.put(b, "key", "12345")
	g.get(b, "key")
	wantCode(t, errOf(g.tryGet(b, "missing")), "NoSuchKey")
	testkit.Eventually(t, "all requests are counted", func() bool {
		return g.metric("claudefs_s3_requests_total") == 4 && g.server.inFlight.Load() == 0
	})
	got := []float64{
		g.metric("claudefs_s3_request_seconds", "GetObject"), g.metric("claudefs_s3_errors_total", "GetObject", "NoSuchKey"),
		g.metric("claudefs_s3_bytes_total", "read"), g.metric("claudefs_s3_bytes_total", "written"), g.metric("claudefs_s3_requests_in_flight"),
	}
	if want := []float64{2, 1, 5, 5, 0}; !slices.Equal(got, want) {
		t.Errorf("metrics = %v, want %v", got, want)
	}
}

// The names that the gateway's client caches must survive the reuse of the request buffers.
func TestKeysSurviveBufferReuse(t *testing.T) {
	g := start(t, Config{})
	b, keys := g.bucket(), []string{"aaaa", "bbbb", "cccc", "dddd/eeee"}
	wantKeys(t, "empty", listAll(b, listQuery{pageSize: 10}, g))
	for _, key := range keys {
		g.put(b, key, key)
	}
	wantKeys(t, "cached", listAll(b, listQuery{pageSize: 10}, g), keys...)
	for _, key := range keys {
		if got := g.get(b, key); got != key {
			t.Errorf("%s holds %q", key, got)
		}
	}
}

func TestHealth(t *testing.T) {
	g := start(t, Config{})
	want := func(want int) {
		t.Helper()
		for _, method := range []string{http.MethodGet, http.MethodHead} {
			if status, body := g.send(method, g.url+healthPath, ""); status != want {
				t.Errorf("%s: status %d and %q, want %d", method, status, body, want)
			}
		}
	}
	want(http.StatusOK)
	must(t, connect(t, client.Config{}).Rmdir(t.Context(), cfs.Cred{}, cfs.RootIno, g.server.cfg.Root[1:]))
	want(http.StatusServiceUnavailable)
}
