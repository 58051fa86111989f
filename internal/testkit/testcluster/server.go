package testcluster

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim/simnet"
	"github.com/claudefs/claudefs/node"
)

// Server is a server that can be stopped and started again.
type Server struct {
	*Host
	Config node.Config // for the next Start

	process atomic.Pointer[process] // the latest
}

// process is one run of a server.
type process struct {
	stop    context.CancelFunc
	crashed atomic.Bool
	serving chan struct{} // closed once node is set
	node    *node.Node
	exited  chan struct{} // closed once err is set
	err     error
}

func (c *Cluster) newServer() (*Server, error) {
	h, err := c.newHost()
	if err != nil {
		return nil, err
	}
	s := &Server{Host: h, Config: node.Config{
		ClusterID: c.Options.Name, NodeID: cfs.NodeID(len(c.Servers) + 1), DataDir: filepath.Join(h.Dir, "data"),
		TLS: c.Options.TLS, Boot: h.boot, SegmentBytes: 4 << 20, RaftSegmentBytes: 1 << 20,
	}}
	s.Config.Logger = c.log.With("at", s.String())
	if s.Config.Listen, err = h.reserveAddr(); err != nil {
		return nil, err
	}
	for range c.Options.Devices {
		path, err := h.AddDevice()
		if err != nil {
			return nil, err
		}
		s.Config.Devices = append(s.Config.Devices, path)
	}
	if c.Options.Configure != nil {
		c.Options.Configure(&s.Config)
	}
	c.Servers = append(c.Servers, s)
	c.atClose(s.Stop)
	return s, nil
}

// String returns the cluster's name and the node ID.
func (s *Server) String() string { return fmt.Sprint(s.Config.ClusterID, "/", s.Config.NodeID) }

// Socket returns the address of the server's unix socket.
func (s *Server) Socket() string { return "unix:" + filepath.Join(s.Config.DataDir, "node.sock") }

// Start starts the server in the background, after it has stopped any earlier process.
func (s *Server) Start() {
	_ = s.Stop() // A caller that needs the result calls Stop itself.
	if s.Machine != nil {
		s.Machine.Restart()
	}
	cfg := s.Config
	cfg.Network = s.Network()
	if s.cluster.Options.Networks {
		useNetworks(&cfg, s.Machine.IP)
	}
	ctx, stop := context.WithCancel(context.Background())
	p := &process{stop: stop, serving: make(chan struct{}), exited: make(chan struct{})}
	s.process.Store(p)
	go func() {
		defer close(p.exited)
		n, err := node.Start(ctx, cfg)
		if err == nil {
			p.node = n
			close(p.serving)
			err = n.Wait(ctx)
		} else if ctx.Err() != nil {
			return
		}
		if err != nil && !p.crashed.Load() {
			p.err = fmt.Errorf("server %s exited: %w", s, err)
		}
	}()
}

// Node waits until the server serves.
func (s *Server) Node(ctx context.Context) (*node.Node, error) {
	p := s.process.Load()
	select {
	case <-p.serving:
		return p.node, nil
	case <-p.exited:
		return nil, fmt.Errorf("server %s is not running: %w", s, p.err)
	case <-ctx.Done():
		return nil, fmt.Errorf("server %s did not start: %w", s, ctx.Err())
	}
}

// Running returns the server if it has started and has not exited, or else nil.
func (s *Server) Running() *node.Node {
	p := s.process.Load()
	select {
	case <-p.exited:
		return nil
	default:
	}
	select {
	case <-p.serving:
		return p.node
	default:
		return nil
	}
}

// Err returns the error with which the server has exited, or nil if it has not.
func (s *Server) Err() error {
	p := s.process.Load()
	select {
	case <-p.exited:
		return p.err
	default:
		return nil
	}
}

// Stop shuts the server down in order, and returns Err.
func (s *Server) Stop() error {
	p := s.process.Load()
	if p == nil {
		return nil
	}
	p.stop()
	<-p.exited
	return p.err
}

// Kill acts like SIGKILL on a simulated server.
func (s *Server) Kill() { s.crash(s.Machine.Kill) }

// CutPower cuts the power of a simulated server.
func (s *Server) CutPower() { s.crash(s.Machine.CutPower) }

func (s *Server) crash(machine func()) {
	p := s.process.Load()
	p.crashed.Store(true)
	machine()
	p.stop()
}

// useNetworks makes a simulated server listen in all networks, and keeps its address.
func useNetworks(cfg *node.Config, ip string) {
	if len(cfg.Seeds) == 0 {
		cfg.Advertise = cfg.Listen
	}
	cfg.Listen = strings.Replace(cfg.Listen, ip, "0.0.0.0", 1)
	for network := 1; network <= simnet.ExtraNetworks; network++ {
		cfg.Networks = append(cfg.Networks, simnet.Subnet(ip, network))
	}
}
