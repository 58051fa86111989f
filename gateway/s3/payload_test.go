package s3

import (
	"bufio"
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
	"github.com/claudefs/claudefs/internal/testkit"
)

const (
	unsignedTrailer = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
	signedChunks    = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
)

// signRaw returns a signed request without a body. By default its payload is unsigned.
func (g *gateway) signRaw(method, path string, header map[string]string, length int) *http.Request {
	req := value(http.NewRequestWithContext(g.t.Context(), method, g.url+"/"+path, nil))
	req.ContentLength = int64(length)
	req.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	for name, v := range header {
		req.Header.Set(name, v)
	}
	key := aws.Credentials{AccessKeyID: g.key.ID, SecretAccessKey: g.key.Secret}
	signer := v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true })
	must(g.t, signer.SignHTTP(g.t.Context(), key, req, req.Header.Get("X-Amz-Content-Sha256"), "s3", DefaultRegion, time.Now()))
	return req
}

// sendAndHangUp sends a request with any body, even one that does not match its length, and returns
// the response's status, or 0 if there is none. It hangs up only after a body that is too short,
// because that abandons a request.
func (g *gateway) sendAndHangUp(req *http.Request, body []byte) int {
	conn := value(net.Dial("tcp", req.URL.Host)).(*net.TCPConn)
	defer conn.Close()
	var message bytes.Buffer
	fmt.Fprintf(&message, "%s %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n", req.Method, req.URL.RequestURI(), req.URL.Host, req.ContentLength)
	req.Header.Write(&message)
	conn.Write(slices.Concat(message.Bytes(), []byte("\r\n"), body)) // may be rejected early
	if int64(len(body)) < req.ContentLength {
		conn.CloseWrite()
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), req)
	if err != nil {
		return 0
	}
	return resp.StatusCode
}

// withTrailer returns the headers and body of an aws-chunked request with a trailing checksum.
func withTrailer(data string, chunkBytes int, sum checksum.Sum) (map[string]string, []byte) {
	trailer := "x-amz-checksum-" + strings.ToLower(string(sum.Algorithm))
	var body []byte
	for chunk := range slices.Chunk([]byte(data), chunkBytes) {
		body = fmt.Appendf(body, "%x\r\n%s\r\n", len(chunk), chunk)
	}
	return map[string]string{
		"X-Amz-Content-Sha256": unsignedTrailer, "X-Amz-Trailer": trailer, "Content-Encoding": "aws-chunked",
		"X-Amz-Decoded-Content-Length": strconv.Itoa(len(data)),
	}, fmt.Appendf(body, "0\r\n%s:%s\r\n\r\n", trailer, sum.Value)
}

// withSignedChunks returns an aws-chunked request in which each chunk has a signature.
func (g *gateway) withSignedChunks(path, data string, chunkBytes int) (*http.Request, []byte) {
	mac := func(key []byte, text string) []byte {
		h := hmac.New(sha256.New, key)
		io.WriteString(h, text)
		return h.Sum(nil)
	}
	chunks, length := append(slices.Collect(slices.Chunk([]byte(data), chunkBytes)), nil), 0
	for _, chunk := range chunks {
		length += len(fmt.Sprintf("%x;chunk-signature=\r\n\r\n", len(chunk))) + 2*sha256.Size + len(chunk)
	}
	req := g.signRaw(http.MethodPut, path, map[string]string{
		"X-Amz-Content-Sha256": signedChunks, "Content-Encoding": "aws-chunked, gzip", "X-Amz-Decoded-Content-Length": strconv.Itoa(len(data)),
	}, length)
	date := req.Header.Get("X-Amz-Date")
	scope, key := []string{date[:8], DefaultRegion, "s3", "aws4_request"}, []byte("AWS4"+g.key.Secret)
	for _, s := range scope {
		key = mac(key, s)
	}
	var body []byte
	_, signature, _ := strings.Cut(req.Header.Get("Authorization"), "Signature=")
	for _, chunk := range chunks {
		signature = hex.EncodeToString(mac(key, fmt.Sprintf("AWS4-HMAC-SHA256-PAYLOAD\n%s\n%s\n%s\n%x\n%x",
			date, strings.Join(scope, "/"), signature, sha256.Sum256(nil), sha256.Sum256(chunk))))
		body = fmt.Appendf(body, "%x;chunk-signature=%s\r\n%s\r\n", len(chunk), signature, chunk)
	}
	return req, body
}

// Fault 1: chunk framing or trailers are stored as data, or rejected.
func TestChunkedBodies(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	check := func(what string, status int, data, encoding string) *awss3.HeadObjectOutput {
		t.Helper()
		if status != http.StatusOK {
			t.Fatalf("%s: status %d", what, status)
		}
		head := value(g.headObject(b, "key"))
		if g.get(b, "key") != data || *head.ETag != md5ETag(data) || aws.ToString(head.ContentEncoding) != encoding {
			t.Errorf("%s: stored %d of %d bytes with encoding %q", what, *head.ContentLength, len(data), aws.ToString(head.ContentEncoding))
		}
		return head
	}
	for _, data := range []string{"", "5\r\nlooks\r\n0\r\n\r\n", noise(5, 1<<20), noise(6, 2<<20+17)} {
		for _, chunkBytes := range []int{8193, 64 << 10, 4 << 20} {
			header, body := withTrailer(data, chunkBytes, checksumOf("CRC32", data))
			check("trailer", g.sendAndHangUp(g.signRaw(http.MethodPut, b+"/key", header, len(body)), body), data, "")
			check("signed chunks", g.sendAndHangUp(g.withSignedChunks(b+"/key", data, chunkBytes)), data, "gzip")
		}
	}
	data := noise(7, 100<<10)
	for _, a := range checksum.Default.Values() {
		want := checksumOf(a, data)
		header, body := withTrailer(data, 64<<10, want)
		head := check(string(a), g.sendAndHangUp(g.signRaw(http.MethodPut, b+"/key", header, len(body)), body), data, "")
		if got := checksum.Fields(head); len(got) != 1 || got[0].Algorithm != a || got[0].Value != want.Value {
			t.Errorf("stored checksums = %v, want %v", got, want)
		}
	}
}

func TestBrokenBodiesStoreNothing(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	g.put(b, "old", "old data")
	upload := g.startUpload(b, "upload")
	inodes := func() uint64 { return value(g.posix.Statfs(t.Context())).Inodes }
	before := inodes()
	// One size fills a transfer buffer exactly, so that the error comes with or after its last bytes.
	for _, data := range []string{noise(8, 20000), noise(9, 1<<20)} {
		for _, path := range []string{b + "/old", b + "/new/dir/key", b + "/upload?partNumber=1&uploadId=" + upload.id} {
			reject := func(what string, req *http.Request, body []byte) {
				t.Helper()
				if status := g.sendAndHangUp(req, body); status != 0 && status/100 != 4 {
					t.Errorf("%s, %d bytes, %s: status %d", what, len(data), path, status)
				}
			}
			plain := func(name, v string) *http.Request {
				return g.signRaw(http.MethodPut, path, map[string]string{name: v}, len(data))
			}
			reject("short body", plain("Content-Type", "text/plain"), []byte(data[1:]))
			reject("Content-MD5", plain("Content-MD5", checksumOf("MD5", "other").Value), []byte(data))
			reject("payload hash", plain("X-Amz-Content-Sha256", fmt.Sprintf("%x", sha256.Sum256(nil))), []byte(data))
			reject("longer than declared", plain("X-Amz-Decoded-Content-Length", "10"), []byte(data))
			for _, a := range []checksum.Algorithm{"CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256"} {
				reject(string(a), plain("X-Amz-Checksum-"+string(a), checksumOf(a, "other").Value), []byte(data))
			}

			header, body := withTrailer(data, 8192, checksumOf("CRC32", "other"))
			reject("wrong trailer", g.signRaw(http.MethodPut, path, header, len(body)), body)
			body = body[:bytes.LastIndex(body, []byte("0\r\nx-amz"))]
			reject("missing trailer", g.signRaw(http.MethodPut, path, header, len(body)), body)

			req, body := g.withSignedChunks(path, data, 8192)
			reject("missing last chunk", req, body[:bytes.LastIndex(body, []byte("0;chunk-signature"))])
			body[len(body)-100] ^= 1
			reject("chunk signature", req, body)
		}
	}
	testkit.Eventually(t, "the temporary files are deleted", func() bool { return inodes() <= before })
	g.wantTree(b, "old")
	if got, parts := g.get(b, "old"), upload.listParts(g); got != "old data" || len(parts) != 0 {
		t.Errorf("the object holds %.20q and the upload has %d parts", got, len(parts))
	}
}

// versitygw does not decode the body of a presigned request.
func TestChunkFramingIsNotStored(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	_, body := withTrailer("data", 8192, checksumOf("CRC32", "data"))
	req := g.signRaw(http.MethodPut, b+"/key?X-Amz-Expires=600", nil, len(body))
	req.Header = http.Header{"Content-Encoding": {"aws-chunked"}, "X-Amz-Decoded-Content-Length": {"4"}}
	key := aws.Credentials{AccessKeyID: g.key.ID, SecretAccessKey: g.key.Secret}
	signed, header, err := v4.NewSigner().PresignHTTP(t.Context(), key, req, "UNSIGNED-PAYLOAD", "s3", DefaultRegion, time.Now(),
		func(o *v4.SignerOptions) { o.DisableHeaderHoisting = true })
	must(t, err)
	req = value(http.NewRequestWithContext(t.Context(), http.MethodPut, signed, bytes.NewReader(body)))
	req.Header = header
	resp := value(g.http.Do(req))
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusBadRequest {
		t.Errorf("status %d, want 400", resp.StatusCode)
	}
	g.wantTree(b)
}
