//go:build sim_s3

// The S3 gateway is slow to build, so only the search has this workload.

package sim

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3"
	"github.com/claudefs/claudefs/internal/verify/s3client"
)

const bucket = "bucket"

// noticeLoss is the time after which a gateway that is cut off has lost contact.
const noticeLoss = 9 * time.Second

func init() {
	workloads["s3"] = startS3
	// The first header starts a goroutine that never ends, and so must not be in a simulation.
	new(fasthttp.ResponseHeader).Header()
}

type s3Store struct{ *s3client.Client }

func startS3(ctx context.Context, r *run) func(*mount) {
	key, err := r.sites[0].Admin.CreateAccessKey(within(callTimeout), cfs.AccessKey{})
	r.must(err)
	return startGateways(ctx, r, bucket, func(g gateway) objectStore { return serveS3(r, g, key) })
}

func serveS3(r *run, g gateway, key cfs.AccessKey) s3Store {
	server, err := s3.Start(within(callTimeout), s3.Config{Client: g.client, Listener: g.listener, Umask: 0o022, Logger: r.world.Log.With("at", g.name)})
	r.must(err)
	r.t.Cleanup(func() { _ = server.Close(within(time.Second)) }) // It may have crashed.
	c := s3client.New(gatewayAddr, key.ID, key.Secret)
	c.DialWith(g.user.Dial)
	r.t.Cleanup(c.Close)
	return s3Store{c}
}

// send returns the body and the ETag of the response. An error has the kind that a mount would
// report.
func (s s3Store) send(ctx context.Context, method, name string, query url.Values, body []byte) ([]byte, string, error) {
	var response bytes.Buffer
	header, err := s.Do(ctx, s3client.Request{
		Method: method, Path: "/" + bucket + "/" + name, Query: query, Body: bytes.NewReader(body), Size: int64(len(body)), Response: &response,
	})
	if isDisconnect(err) {
		return nil, "", fmt.Errorf("%w: %v", errRetryLater, err)
	}
	for text, kind := range map[string]error{
		"503 Service": errRetryLater, "507 Insufficient": cfs.NoSpace, "QuotaExceeded": cfs.QuotaExceeded, context.DeadlineExceeded.Error(): cfs.Timeout,
	} {
		if err != nil && strings.Contains(err.Error(), text) {
			return nil, "", fmt.Errorf("%w: %v", kind, err)
		}
	}
	return response.Bytes(), header.Get("ETag"), err
}

func (s s3Store) get(ctx context.Context, name string) ([]byte, error) {
	data, _, err := s.send(ctx, "GET", name, nil, nil)
	return data, err
}

func (s s3Store) put(ctx context.Context, name string, data []byte, rng *rand.Rand) error {
	if rng.IntN(3) == 0 {
		return s.putMultipart(ctx, name, data)
	}
	_, _, err := s.send(ctx, "PUT", name, nil, data)
	return err
}

func (s s3Store) putMultipart(ctx context.Context, name string, data []byte) error {
	var upload struct {
		ID string `xml:"UploadId"`
	}
	response, _, err := s.send(ctx, "POST", name, url.Values{"uploads": {""}}, nil)
	if err == nil {
		err = xml.Unmarshal(response, &upload)
	}
	if err != nil {
		return err
	}
	_, etag, err := s.send(ctx, "PUT", name, url.Values{"uploadId": {upload.ID}, "partNumber": {"1"}}, data)
	if err != nil {
		return err
	}
	const parts = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>%s</ETag></Part></CompleteMultipartUpload>"
	_, _, err = s.send(ctx, "POST", name, url.Values{"uploadId": {upload.ID}}, fmt.Appendf(nil, parts, etag))
	return err
}

// A client gives up its requests at a gateway that is cut off, and goes on at another.
func TestS3GatewayDropsAbandonedRequests(t *testing.T) {
	for name, c := range abandonments {
		t.Run(name, func(t *testing.T) {
			simulate(t, threeServers(), func(r *run) {
				s := r.sites[0]
				s.steady[0].mkdir(cfs.RootIno, bucket)
				key, err := s.Admin.CreateAccessKey(within(callTimeout), cfs.AccessKey{})
				r.must(err)
				machine := s.newGateway()
				cut, other := serveS3(r, machine, key), serveS3(r, s.newGateway(), key)
				send := func(ctx context.Context, via s3Store, method, name, body string) error {
					_, _, err := via.send(ctx, method, name, nil, []byte(body))
					return err
				}
				names := []string{"replaced", "deleted"}
				for _, name := range names {
					r.must(send(within(callTimeout), cut, "PUT", name, "old"))
				}

				// This upload has begun before the outage, and has dirty data when it is abandoned.
				body, sender := io.Pipe()
				const size = 3 << 20
				upload := make(chan error, 1)
				go func() {
					_, err := cut.Do(within(20*time.Second), s3client.Request{Method: "PUT", Path: "/" + bucket + "/created", Body: body, Size: size})
					upload <- err
				}()
				r.must(errorOf(sender.Write(make([]byte, size-1))))
				time.Sleep(time.Second)

				heal := r.world.Isolate(machine.machine)
				if c.hangsUp {
					r.must(sender.Close())
				} else {
					r.must(errors.Join(errorOf(sender.Write([]byte{0})), sender.Close()))
				}
				time.AfterFunc(c.outage, heal)
				patience := within(settleTimeout)
				if c.hangsUp {
					patience = within(time.Second)
				}
				results := make(chan error, 3)
				go func() { results <- send(patience, cut, "PUT", "replaced", "abandoned") }()
				go func() { results <- send(patience, cut, "PUT", "created", "abandoned") }()
				go func() { results <- send(patience, cut, "DELETE", "deleted", "") }()
				if !c.hangsUp {
					time.Sleep(noticeLoss)
					if _, err := cut.Do(within(10*time.Millisecond), s3client.Request{Method: "GET", Path: "/_health"}); !strings.Contains(fmt.Sprint(err), "503") {
						r.violated("the health probe returned %v, want 503", err)
					}
				}
				for range 3 {
					if err := <-results; err == nil || !c.hangsUp && !errors.Is(err, errRetryLater) {
						r.violated("a change at the gateway that is cut off returned %v", err)
					}
				}
				if err := <-upload; err == nil || !c.hangsUp && !strings.Contains(err.Error(), "503") {
					r.violated("the upload that had begun returned %v", err)
				}
				for _, name := range names {
					r.must(send(within(callTimeout), other, "PUT", name, "new"))
				}

				time.Sleep(c.outage + 10*time.Second)
				for _, name := range names {
					if data, err := cut.get(within(callTimeout), name); string(data) != "new" {
						r.violated("%s has %q (%v), want the acknowledged version", name, data, err)
					}
				}
				if _, err := cut.get(within(callTimeout), "created"); !strings.Contains(fmt.Sprint(err), "NoSuchKey") {
					r.violated("reading the abandoned object returned %v", err)
				}
			})
		})
	}
}
