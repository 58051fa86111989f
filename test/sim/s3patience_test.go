//go:build sim_s3

package sim

import (
	"bufio"
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/expiry"
	"github.com/claudefs/claudefs/internal/verify/s3client"
)

// s3Gateway is the only gateway of a scenario.
type s3Gateway struct {
	gateway
	s3Store
	key cfs.AccessKey
}

func withS3Gateway(t *testing.T, scenario func(*run, s3Gateway)) {
	withGateway(t, bucket, func(r *run, g gateway) { scenario(r, newS3Gateway(r, g)) })
}

func newS3Gateway(r *run, g gateway) s3Gateway {
	key, err := r.sites[0].Admin.CreateAccessKey(within(callTimeout), cfs.AccessKey{})
	r.must(err)
	return s3Gateway{g, serveS3(r, g, key), key}
}

func (s s3Store) putObject(name string, data []byte) error {
	_, _, err := s.send(within(settleTimeout), "PUT", name, nil, data)
	return err
}

// putSlowly uploads an object at a steady rate.
func (s s3Store) putSlowly(name string, seconds, bytesPerSecond int) error {
	body, sender := io.Pipe()
	go func() {
		defer sender.Close()
		for range seconds {
			time.Sleep(time.Second)
			_, _ = sender.Write(make([]byte, bytesPerSecond)) // Do reports a failure.
		}
	}()
	return errorOf(s.Do(within(settleTimeout), s3client.Request{
		Method: "PUT", Path: "/" + bucket + "/" + name, Body: body, Size: int64(seconds * bytesPerSecond),
	}))
}

// deleteObjects returns the response to a DeleteObjects request.
func (s s3Store) deleteObjects(names ...string) (string, error) {
	document := "<Delete><Object><Key>" + strings.Join(names, "</Key></Object><Object><Key>") + "</Key></Object></Delete>"
	var response strings.Builder
	_, err := s.Do(within(settleTimeout), s3client.Request{
		Method: "POST", Path: "/" + bucket, Query: url.Values{"delete": {""}}, Response: &response,
		Header: map[string]string{"content-md5": md5Header(document)}, Body: strings.NewReader(document), Size: int64(len(document)),
	})
	return response.String(), err
}

func md5Header(body string) string {
	sum := md5.Sum([]byte(body))
	return base64.StdEncoding.EncodeToString(sum[:])
}

// countingClient has its own connections, and counts those that are open.
type countingClient struct {
	s3Store
	open atomic.Int32
}

type countedConn struct {
	net.Conn
	uncount func()
}

func (c countedConn) Close() error {
	c.uncount()
	return c.Conn.Close()
}

// newClient returns a client that closes a connection only after the gateway has.
func (g s3Gateway) newClient(r *run) *countingClient {
	c := &countingClient{s3Store: s3Store{s3client.New(gatewayAddr, g.key.ID, g.key.Secret)}}
	c.DialWith(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := g.user.Dial(ctx, addr)
		r.must(err)
		c.open.Add(1)
		return countedConn{conn, sync.OnceFunc(func() { c.open.Add(-1) })}, nil
	})
	r.t.Cleanup(c.Close)
	return c
}

func isSlowDown(err error) bool { return strings.Contains(err.Error(), "SlowDown") }

func TestS3GatewayUnderOverload(t *testing.T) {
	for name, c := range map[string]struct {
		request s3client.Request
		want    int64
	}{
		"uploads of one step": {s3client.Request{Size: 10}, 200},
		"copies of two steps": {s3client.Request{Header: map[string]string{"x-amz-copy-source": bucket + "/source"}}, 100},
	} {
		t.Run(name, func(t *testing.T) {
			withS3Gateway(t, func(r *run, g s3Gateway) {
				crowd(func(i int) { r.must(g.putObject(fmt.Sprint(i), nil)) })
				r.must(g.putObject("source", []byte("data")))
				r.sites[0].limitGateway(admin.RateLimit{Ops: overloadOps})
				var others sync.WaitGroup
				defer others.Wait()

				// These uploads have begun, and their transfers take longer than any deadline.
				const seconds = 25
				others.Go(func() { r.must(g.putSlowly("large", seconds, 64<<10)) })
				for i := range 30 {
					others.Go(func() { r.must(g.putSlowly(fmt.Sprint("slow-", i), seconds, 16<<10)) })
					time.Sleep(200 * time.Millisecond)
				}
				time.Sleep(time.Second)
				others.Go(func() {
					for i := range seconds {
						time.Sleep(time.Second)
						// The probe then misses the cache.
						r.sites[0].steady[0].mkdir(cfs.RootIno, fmt.Sprint("bucket-", i))
						if _, err := g.Do(within(100*time.Millisecond), s3client.Request{Method: "GET", Path: "/_health"}); err != nil {
							r.violated("the health probe failed: %v", err)
						}
						if _, err := g.get(within(callTimeout), "missing"); !strings.Contains(fmt.Sprint(err), "NoSuchKey") {
							r.violated("a read returned %v", err)
						}
					}
				})
				r.wantUsefulWork(c.want, func(i, _ int) error {
					put := c.request
					put.Method, put.Path, put.Body = "PUT", fmt.Sprint("/", bucket, "/", i), bytes.NewReader(make([]byte, put.Size))
					return errorOf(g.Do(within(callTimeout), put))
				}, isSlowDown)
			})
		})
	}
}

// Clients retry a request that fails, but not the keys that a successful response lists as errors.
func TestS3GatewayRefusesDeleteObjectsAsAWhole(t *testing.T) {
	for code, outage := range map[string]time.Duration{"SlowDown": 0, "ServiceUnavailable": time.Minute} {
		t.Run(code, func(t *testing.T) {
			withS3Gateway(t, func(r *run, g s3Gateway) {
				names := make([]string, crowdSize)
				crowd(func(i int) {
					names[i] = fmt.Sprint("dir-", i, "/key")
					r.must(g.putObject(names[i], nil))
				})
				r.sites[0].limitGateway(admin.RateLimit{Ops: 10})
				batch := crowdSize / 8
				if outage > 0 {
					batch = crowdSize
					time.AfterFunc(2*time.Second, func() { time.AfterFunc(outage, r.world.Isolate(g.machine)) })
				}
				var requests sync.WaitGroup
				var refused atomic.Int32
				start := time.Now()
				for keys := range slices.Chunk(names, batch) {
					requests.Go(func() {
						switch response, err := g.deleteObjects(keys...); {
						case strings.Contains(fmt.Sprint(err), code):
							refused.Add(1)
						case strings.Contains(fmt.Sprint(err), "ServiceUnavailable"):
							// Under overload, a key that is admitted can still miss its deadline.
						case err != nil || strings.Contains(response, "<Error>"):
							r.violated("got %.200q and %v, want %s", response, err, code)
						}
					})
					time.Sleep(time.Millisecond)
				}
				requests.Wait()
				waitedForCluster := outage > 0 && time.Since(start) > outage
				if refused.Load() == 0 || waitedForCluster {
					r.violated("%d requests were refused within %v", refused.Load(), time.Since(start))
				}
				time.Sleep(outage)
			})
		})
	}
}

// The last requests wait for longer than a single change may.
func TestS3GatewayQueuesDeleteObjects(t *testing.T) {
	withS3Gateway(t, func(r *run, g s3Gateway) {
		names := make([]string, crowdSize)
		crowd(func(i int) {
			names[i] = fmt.Sprint(i)
			r.must(g.putObject(names[i], nil))
		})
		r.sites[0].limitGateway(admin.RateLimit{Ops: crowdSize / 10})
		var requests sync.WaitGroup
		start := time.Now()
		for keys := range slices.Chunk(names, crowdSize/8) {
			requests.Go(func() {
				if response, err := g.deleteObjects(keys...); err != nil || strings.Contains(response, "<Error>") {
					r.violated("got %.200q and %v after %v", response, err, time.Since(start))
				}
			})
			time.Sleep(time.Millisecond)
		}
		requests.Wait()
	})
}

func TestS3GatewayAdmitsBursts(t *testing.T) {
	withGateway(t, bucket, func(r *run, machine gateway) {
		r.forbidOverload()
		g := newS3Gateway(r, machine)
		r.wantBurstsAdmitted(machine, func(name string) error { return g.putObject(name, []byte("data")) })
	})
}

// The data of small objects takes longer than a deadline, which is not an overload of the leader.
func TestS3GatewayStoresSmallObjectsSlowly(t *testing.T) {
	withGateway(t, bucket, func(r *run, machine gateway) {
		r.forbidOverload()
		g := newS3Gateway(r, machine)
		r.sites[0].limitGateway(admin.RateLimit{Bytes: 1 << 20})
		crowd(func(i int) {
			if err := g.putObject(fmt.Sprint(i), make([]byte, 48<<10)); err != nil {
				r.violated("%v", err)
			}
		})
	})
}

// slowReader takes a response at about 1 MiB a second.
type slowReader struct{ got []byte }

func (s *slowReader) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(len(p)) * time.Microsecond)
	s.got = append(s.got, p...)
	return len(p), nil
}

func TestS3GatewayReadsWaitThroughOutage(t *testing.T) {
	const outage = 90 * time.Second
	for name, begin := range map[string]func(*run, s3Gateway) (end func()){
		"the gateway is cut off": func(r *run, g s3Gateway) func() { return r.world.Isolate(g.machine) },
		"the servers are down": func(r *run, _ s3Gateway) func() {
			for _, s := range r.sites[0].Servers {
				s.Kill()
			}
			return func() {
				for _, s := range r.sites[0].Servers {
					s.Start()
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withS3Gateway(t, func(r *run, g s3Gateway) {
				shard, m := content(1, 0, 48<<20), r.sites[0].steady[0]
				r.must(m.writeFile(within(callTimeout), r.sites[0].inoAt("/"+bucket), "shard", 0, shard))
				r.must(g.putObject("small", []byte("data")))
				var reads sync.WaitGroup
				loader, idle := g.newClient(r), g.newClient(r)
				r.must(errorOf(idle.get(within(callTimeout), "small")))
				reads.Go(func() {
					var response slowReader
					_, err := loader.Do(within(settleTimeout), s3client.Request{Method: "GET", Path: "/" + bucket + "/shard", Response: &response})
					if err != nil || !bytes.Equal(response.got, shard) {
						r.violated("the download ended after %d bytes: %v", len(response.got), err)
					}
				})
				time.Sleep(time.Second)
				time.AfterFunc(outage, begin(r, g))
				// The first read waits for its access key, and the second finds contact lost.
				for _, delay := range []time.Duration{3 * time.Second, noticeLoss} {
					time.Sleep(delay)
					reads.Go(func() {
						if data, err := g.get(within(settleTimeout), "small"); string(data) != "data" {
							r.violated("a read returned %q and %v", data, err)
						}
					})
				}
				time.Sleep(outage) // The cluster is back, and the download is still running.
				if idle.open.Load() != 0 {
					r.violated("an idle connection has outlasted the outage")
				}
				reads.Wait()
				time.Sleep(time.Second)
				if loader.open.Load() != 0 {
					r.violated("the connection of the download is still open")
				}
			})
		})
	}
}

// A client with three attempts and no pause between them outlasts an outage of 40 s.
func TestS3GatewayDelaysRefusals(t *testing.T) {
	const outage = 40 * time.Second
	// A change that starts at once has a cached key, and a later one waits for its key.
	for _, delay := range []time.Duration{0, 3 * time.Second} {
		t.Run(fmt.Sprint(delay), func(t *testing.T) {
			withS3Gateway(t, func(r *run, g s3Gateway) {
				r.must(g.putObject("key", []byte("old")))
				returned := time.Now().Add(outage)
				time.AfterFunc(outage, r.world.Isolate(g.machine))
				silent, err := g.user.Dial(within(callTimeout), gatewayAddr)
				r.must(err)
				defer silent.Close()
				time.Sleep(delay)
				for attempt := range 3 {
					start, err := time.Now(), g.putObject("key", []byte("refused"))
					due, slack := start.Add(expiry.Timeout), 100*time.Millisecond
					if due.After(returned) {
						due, slack = returned, 4*time.Second
					}
					if late := time.Since(due); !strings.Contains(fmt.Sprint(err), "ServiceUnavailable") || late < 0 || late > slack {
						r.violated("attempt %d returned %v after %v", attempt, err, time.Since(start))
					}
				}
				if data, err := g.get(within(callTimeout), "key"); string(data) != "old" {
					r.violated("the object has %q (%v) after refused changes", data, err)
				}
				r.must(g.putObject("key", []byte("new")))

				// The gateway cannot know how long a request has been on its way over an old connection.
				r.must(errorOf(fmt.Fprintf(silent, "DELETE /%s/key HTTP/1.1\r\nHost: gateway\r\n\r\n", bucket)))
				response, err := http.ReadResponse(bufio.NewReader(silent), nil)
				r.must(err)
				if response.StatusCode != http.StatusServiceUnavailable || !response.Close {
					r.violated("a change on an old connection got %s; last response: %v", response.Status, response.Close)
				}
			})
		})
	}
}

// The changes are at every stage when the link is cut. Their client goes on at another gateway, but
// its close never arrives. The link returns before the deadlines of the changes.
func TestS3GatewayRunsNoChangeAfterCutOf12Seconds(t *testing.T) {
	withS3Gateway(t, func(r *run, cut s3Gateway) {
		const outage, patience = 12 * time.Second, 2 * time.Second
		const changes, interval = 40, 10 * time.Millisecond
		other, old := serveS3(r, r.sites[0].newGateway(), cut.key), cut.newClient(r)
		for i := range changes {
			r.must(cut.putObject(fmt.Sprint(i), []byte("old")))
		}
		r.world.Net.SetPropagationDelay(cut.machine.IP, interval)
		var abandoned sync.WaitGroup
		var refused atomic.Int32
		for i := range changes {
			abandoned.Go(func() {
				_, _, err := old.send(within(callTimeout), []string{"PUT", "DELETE"}[i%2], fmt.Sprint(i), nil, nil)
				if errors.Is(err, errRetryLater) {
					refused.Add(1)
				}
			})
			time.Sleep(interval / 2)
		}
		time.AfterFunc(outage, r.world.Isolate(cut.machine))
		var repeated sync.WaitGroup
		start := time.Now()
		time.Sleep(patience)
		for i := range changes {
			repeated.Go(func() { r.must(other.putObject(fmt.Sprint(i), []byte("new"))) })
		}
		repeated.Wait()
		if took := time.Since(start); took >= outage {
			r.violated("the other gateway took %v, so no old change could follow", took)
		}
		abandoned.Wait()
		time.Sleep(expiry.Timeout)
		if refused.Load() < 2 || old.open.Load() != 0 {
			r.violated("%d changes were refused, and %d old connections are open", refused.Load(), old.open.Load())
		}
		for i := range changes {
			if data, err := cut.get(within(callTimeout), fmt.Sprint(i)); string(data) != "new" {
				r.violated("object %d has %q (%v), want the acknowledged version", i, data, err)
			}
		}
	})
}
