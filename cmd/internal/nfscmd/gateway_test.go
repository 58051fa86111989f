package nfscmd

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/internal/ports"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// notifyingRegistry calls a function after each registration.
type notifyingRegistry struct {
	*prometheus.Registry
	registered func()
}

func (r notifyingRegistry) Register(c prometheus.Collector) error {
	defer r.registered()
	return r.Registry.Register(c)
}

// The gateway inside a server repeats its start with the server's registry.
func TestStartAfterLateFailure(t *testing.T) {
	cluster := testcluster.New(t, testcluster.Options{})
	var f Flags
	port, err := ports.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	defer port.Release()
	health := port.Addr
	fl := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.Add(fl, "")
	if fl.Parse([]string{"--export", "/", "--listen", "127.0.0.1:0", "--health", health}) != nil {
		t.Fatal("the flags are invalid")
	}
	first, cancel := context.WithCancel(t.Context())
	defer cancel()
	h := Host{Host: clientcmd.Host{
		Client:     client.Config{Servers: cluster.Addrs, Logger: slog.New(slog.DiscardHandler)},
		Registerer: notifyingRegistry{prometheus.NewRegistry(), cancel},
	}}
	if _, err := f.Start(first, h); !errors.Is(err, context.Canceled) {
		t.Fatalf("the first start: %v, want it canceled", err)
	}
	g, err := f.Start(t.Context(), h)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := new(http.Transport).RoundTrip(&http.Request{URL: &url.URL{Scheme: "http", Host: health, Path: "/_health"}, Header: http.Header{}})
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Errorf("the health probe returned %s", resp.Status)
	}
	if err := g.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
