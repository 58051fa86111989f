package deploy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/suite"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/printable"
)

const (
	// maxLineBytes is the length at which a line of a log is broken.
	maxLineBytes = 64 << 10
	// followInterval is the time between checks whether a suite's log has grown.
	followInterval = 200 * time.Millisecond
	// maxTailBytes is how much of a suite's log is searched for its last lines.
	maxTailBytes = 4 << 20
)

// LogOptions configures Logs.
type LogOptions struct {
	Lines  int  // how many existing lines to print
	Follow bool // continue until the context ends
}

// source writes one log.
type source struct {
	prefix string
	copy   func(ctx context.Context, w io.Writer) error
}

// Logs writes a log, with control characters escaped. The name is that of a node, NODE/SERVICE, a
// log on the orchestrator, a suite, or a service on all nodes that have it, in this order.
func (c *Cluster) Logs(ctx context.Context, name string, opts LogOptions, w io.Writer) error {
	sources, err := c.logSources(ctx, name, opts)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	// One unreachable host does not end the logs of the others.
	var group errgroup.Group
	for _, s := range sources {
		group.Go(func() error {
			pr, pw := io.Pipe()
			defer pr.Close()
			go func() { pw.CloseWithError(s.copy(ctx, pw)) }()
			return eachLine(pr, func(line string) error {
				mu.Lock()
				defer mu.Unlock()
				_, err := fmt.Fprintln(w, s.prefix+printable.Escape(strings.ReplaceAll(line, "\t", "    ")))
				return err
			})
		})
	}
	return group.Wait()
}

func eachLine(r io.Reader, f func(line string) error) error {
	lines := bufio.NewReaderSize(r, maxLineBytes)
	for {
		line, _, err := lines.ReadLine()
		if err == nil {
			err = f(string(line))
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (c *Cluster) logSources(ctx context.Context, name string, opts LogOptions) ([]source, error) {
	ofHost := func(prefix, node, service string) source {
		return source{prefix, func(ctx context.Context, w io.Writer) error {
			h, err := c.op.Host(ctx, node)
			if err != nil {
				return err
			}
			return h.Logs(ctx, service, opts.Lines, opts.Follow, w)
		}}
	}
	if node, service, ok := strings.Cut(name, "/"); ok {
		_, _, err := c.service(ctx, name)
		return []source{ofHost("", node, service)}, err
	}
	if _, err := c.op.Topology.Node(name); err == nil {
		return []source{ofHost("", name, "")}, nil
	}
	if path, ok := agentLogs[strings.ToLower(name)]; ok {
		return []source{{"", func(ctx context.Context, w io.Writer) error { return c.tailAgentLog(ctx, path, opts, w) }}}, nil
	}
	if slices.Contains(Suites(), name) {
		path := suite.LogPath(c.ReportDir(), name)
		return []source{{"", func(ctx context.Context, w io.Writer) error { return tailFile(ctx, path, opts, w) }}}, nil
	}
	var sources []source
	var nodes, services []string
	for _, n := range c.op.Topology.Nodes {
		nodes, services = append(nodes, n.Name), append(services, c.op.Topology.ServiceNames(n)...)
		if slices.Contains(c.op.Topology.ServiceNames(n), name) {
			sources = append(sources, ofHost(n.Name+": ", n.Name, name))
		}
	}
	switch len(sources) {
	case 0:
		slices.Sort(services)
		return nil, cfs.Errorf("", cfs.NotFound, "unknown agent %q: want A9, bootstrap, supervisor, watchdog, a node (%s), a service (%s), NODE/SERVICE or a suite (%s)",
			name, strings.Join(nodes, ", "), strings.Join(slices.Compact(services), ", "), strings.Join(Suites(), ", "))
	case 1:
		sources[0].prefix = ""
	}
	return sources, nil
}

// tailFile writes the end of a file. If it follows the file, it waits for it to exist, and starts
// again when a new run replaces it.
func tailFile(ctx context.Context, path string, opts LogOptions, w io.Writer) error {
	for first := true; ctx.Err() == nil; first = false {
		f, err := os.Open(path)
		switch {
		case errors.Is(err, fs.ErrNotExist) && !opts.Follow:
			return cfs.Errorf("", cfs.NotFound, "the suite has not run: %s does not exist", path)
		case errors.Is(err, fs.ErrNotExist):
			ctxtime.Sleep(ctx, followInterval)
			continue
		case err != nil:
			return err
		case first:
			err = seekToLastLines(f, opts.Lines)
		}
		if err == nil {
			err = copyFile(ctx, f, opts.Follow, w)
		}
		if err := errors.Join(err, f.Close()); err != nil || !opts.Follow {
			return err
		}
	}
	return nil
}

// copyFile copies the rest of a file. If follow is set, it continues until ctx ends or the file's
// name refers to another.
func copyFile(ctx context.Context, f *os.File, follow bool, w io.Writer) error {
	opened, err := f.Stat()
	for err == nil {
		current, statErr := os.Stat(f.Name())
		if _, err = io.Copy(w, f); !follow || ctx.Err() != nil || statErr != nil || !os.SameFile(opened, current) {
			break
		}
		ctxtime.Sleep(ctx, followInterval)
	}
	return err
}

func seekToLastLines(f *os.File, n int) error {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	tail := make([]byte, min(size, maxTailBytes))
	base := size - int64(len(tail))
	if _, err := f.ReadAt(tail, base); err != nil {
		return err
	}
	at := len(tail)
	for ; n > 0 && at > 0; n-- {
		at = bytes.LastIndexByte(tail[:at-1], '\n') + 1
	}
	_, err = f.Seek(base+int64(at), io.SeekStart)
	return err
}
