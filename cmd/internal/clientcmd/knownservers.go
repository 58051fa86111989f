package clientcmd

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/pki"
)

const (
	// knownServersFile, in an identity directory, holds the cluster's servers as last seen, followed
	// by earlier ones. Those tie the file to settings that name servers which have been removed.
	knownServersFile  = "known-servers"
	maxEarlierServers = 32
	// rememberEvery is how often a client compares the file with its cluster map.
	rememberEvery = 10 * time.Second
)

// WithKnownServers returns the configured servers, followed by the others that the owner of store
// has seen in their cluster. store may be nil.
func WithKnownServers(store *pki.Store, configured []string) []string {
	if store == nil {
		return configured
	}
	return extend(configured, knownServers(store.Dir(), configured))
}

// withKnownServers is WithKnownServers before the identity is chosen. It adds nothing if the
// identities of several clusters know a configured server.
func (f *Identity) withKnownServers(configured []string, clusterID string) []string {
	var known []string
	found := ""
	for _, id := range f.identityDirs(clusterID) {
		switch list := knownServers(id.dir, configured); {
		case list == nil:
		case known != nil && found != id.cluster:
			return configured
		default:
			found, known = id.cluster, union(known, list)
		}
	}
	return extend(configured, known)
}

// knownServers returns the servers in an identity directory, or nil if no configured one is among
// them.
func knownServers(dir string, configured []string) []string {
	known := readServerList(filepath.Join(dir, knownServersFile))
	if !slices.ContainsFunc(withPorts(configured), func(addr string) bool { return slices.Contains(known, addr) }) {
		return nil
	}
	return known
}

func extend(configured, known []string) []string {
	if known == nil {
		return configured
	}
	return union(withPorts(configured), known)
}

// withPorts adds the default port. It returns nil for an invalid list, which its user reports.
func withPorts(servers []string) []string {
	list, _ := hostport.ParseList(strings.Join(servers, ","), hostport.ServerPort)
	return list
}

// RememberServers keeps the current servers in the directory of store, if there is one, until ctx
// ends. A later start then succeeds even if all configured servers have been replaced.
func RememberServers(ctx context.Context, store *pki.Store, configured []string, current func() []string, log *slog.Logger) {
	if store == nil {
		return
	}
	tick := time.NewTicker(rememberEvery)
	defer tick.Stop()
	for warned := false; ; {
		if err := rememberServers(store.Dir(), configured, current()); err != nil && !warned {
			log.Info("cannot record the current servers", "err", err)
			warned = true
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func rememberServers(dir string, configured, current []string) error {
	path := filepath.Join(dir, knownServersFile)
	old := readServerList(path)
	list := slices.DeleteFunc(union(current, withPorts(configured), old), func(addr string) bool { return strings.HasPrefix(addr, "unix:") })
	list = list[:min(len(list), len(current)+maxEarlierServers)]
	// Clients with other settings share the file, so another order alone is no reason to write it.
	if len(union(old, list)) == len(old) && len(union(current, old[:min(len(old), len(current))])) == len(current) {
		return nil
	}
	return durable.Replace(path, []byte(strings.Join(list, ",")+"\n"))
}

// readServerList returns the servers in a file, or nil if it is missing or invalid.
func readServerList(path string) []string {
	text, _ := os.ReadFile(path)
	servers, err := hostport.ParseList(strings.TrimSpace(string(text)), hostport.ServerPort)
	if err != nil {
		return nil
	}
	return servers
}

// union returns the addresses in the order of their first occurrence.
func union(lists ...[]string) (all []string) {
	for _, addr := range slices.Concat(lists...) {
		if !slices.Contains(all, addr) {
			all = append(all, addr)
		}
	}
	return all
}
