package api

import (
	"cmp"
	"context"
	"net/http"
	"reflect"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// clusterTimeout bounds a route's requests to the cluster. A snapshot may wait 40 s for a dead
// client. Only the new paths of a grant wait for data to move.
const clusterTimeout = 90 * time.Second

// Route describes one operation of the API.
type Route struct {
	Method, Path string
	Access       Access
	Change       bool // the audit log records it

	summary     string
	in, out     reflect.Type
	contentType string // of a rawResponse
	serve       func(c *call, in any) (any, error)
}

// empty is the input or output of a route that has none.
type empty struct{}

// get returns a route that takes its input from the query string.
func get[In, Out any](name string, access Access, summary string, serve func(*call, *In) (Out, error)) Route {
	return Route{
		Method: http.MethodGet, Path: Prefix + name, Access: access, summary: summary, in: reflect.TypeFor[In](), out: reflect.TypeFor[Out](),
		serve: func(c *call, in any) (any, error) { return serve(c, in.(*In)) },
	}
}

// post returns a route that takes its input from the body.
func post[In, Out any](name string, access Access, summary string, serve func(*call, *In) (Out, error)) Route {
	r := get(name, access, summary, serve)
	r.Method = http.MethodPost
	return r
}

// change returns a route that the audit log records.
func change[In, Out any](name string, access Access, summary string, serve func(*call, *In) (Out, error)) Route {
	r := post(name, access, summary, func(c *call, in *In) (Out, error) {
		defer c.surveys.invalidate()
		return serve(c, in)
	})
	r.Change = true
	return r
}

// raw returns a route with an absolute path, whose response is sent as it is.
func raw(path string, access Access, summary, contentType string, serve func(*call) ([]byte, error)) Route {
	r := get("", access, summary, func(c *call, _ *empty) (rawResponse, error) { return serve(c) })
	r.Path, r.contentType = path, contentType
	return r
}

// clusterCall is a request that uses the cluster.
type clusterCall struct {
	*admin.Client
	ctx  context.Context
	call *call
}

// onCluster adapts a function that uses the cluster.
func onCluster[In, Out any](serve func(*clusterCall, *In) (Out, error)) func(*call, *In) (Out, error) {
	return func(c *call, in *In) (out Out, err error) {
		client, err := c.cfg.Cluster()
		if err != nil {
			return out, withCode(CodeNoCluster, err)
		}
		ctx, cancel := context.WithTimeout(c.ctx, clusterTimeout)
		defer cancel()
		out, err = serve(&clusterCall{client, ctx, c}, in)
		switch kind := cfs.KindOf(err); kind {
		case cfs.Unavailable, cfs.Timeout, cfs.NotLeader:
			if c.route.Change {
				err = cfs.Errorf("", kind, "%w; the change may have been made", err)
			}
			return out, withCode(CodeNoCluster, err)
		case cfs.Denied: // The cluster has refused this server, not the caller.
			return out, withCode(CodeNoCluster, err)
		}
		return out, err
	}
}

// checkLimit returns the value of a parameter "limit".
func checkLimit(limit, byDefault, most int) (int, error) {
	if limit < 0 || limit > most {
		return 0, cfs.Errorf("", cfs.Usage, "invalid limit %d: want 1 to %d", limit, most)
	}
	return cmp.Or(limit, byDefault), nil
}

// parseDuration parses the named input. It returns 0 for an empty text.
func parseDuration(name, text string) (time.Duration, error) {
	const maxBytes = 64 // The parser's cost is more than linear.
	if len(text) <= maxBytes {
		if d, err := units.ParseDuration(text); text == "" || err == nil && d > 0 {
			return d, nil
		}
	}
	return 0, cfs.Errorf("", cfs.Usage, "invalid %s %.64q: want a positive duration, such as 90s, 12h or 30d", name, text)
}
