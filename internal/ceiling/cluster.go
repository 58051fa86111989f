package ceiling

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"syscall"
)

// Config describes a cluster.
type Config struct {
	// Command is the command line of a process that calls Serve.
	Command []string
	// Dir is a directory on the disk to measure.
	Dir string
	// DataBytes is the size of the file that the cluster stands for. With parity, the devices
	// take 1.5 times as much.
	DataBytes int64
	TLS       bool
}

// Cluster is three running nodes. The last one is the leader.
type Cluster struct {
	deviceBytes int64
	tls         *tls.Config
	nodes       []*child
	addrs       []string
}

type child struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stderr bytes.Buffer
}

// Start starts the nodes and returns when they have prewritten their devices.
func Start(ctx context.Context, cfg Config) (_ *Cluster, err error) {
	if len(cfg.Command) == 0 {
		return nil, errors.New("no command is configured for the ceiling's nodes")
	}
	// Every stream of a large transfer gets a whole number of shards.
	const unit = streamsPerDevice * shardBytes
	c := &Cluster{deviceBytes: max(1, cfg.DataBytes/dataShards/unit) * unit}
	config := nodeConfig{Dir: cfg.Dir, DeviceBytes: c.deviceBytes}
	if cfg.TLS {
		if config.Credentials, err = newCredentials(); err != nil {
			return nil, err
		}
	}
	if c.tls, err = config.Credentials.config(); err != nil {
		return nil, err
	}
	for i := range nodeCount {
		if i == nodeCount-1 {
			config.Followers = c.addrs
		}
		if err := c.startNode(ctx, cfg.Command, config); err != nil {
			return nil, errors.Join(fmt.Errorf("start ceiling node %d: %w", i+1, err), c.Close())
		}
	}
	return c, nil
}

func (c *Cluster) startNode(ctx context.Context, argv []string, config nodeConfig) (err error) {
	n := &child{cmd: exec.Command(argv[0], argv[1:]...)}
	// The servers under test have a session each, which the kernel may schedule as a group. Without
	// the same for these nodes, other load would slow the ceiling more, and inflate the ratios.
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	n.cmd.Stderr = &n.stderr
	if n.stdin, err = n.cmd.StdinPipe(); err != nil {
		return err
	}
	stdout, err := n.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := n.cmd.Start(); err != nil {
		return err
	}
	c.nodes = append(c.nodes, n)
	defer context.AfterFunc(ctx, func() { n.stdin.Close() })()
	if err := json.NewEncoder(n.stdin).Encode(config); err != nil {
		return err
	}
	addr, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		return errors.Join(errors.New("the process exited"), context.Cause(ctx))
	}
	c.addrs = append(c.addrs, strings.TrimSpace(addr))
	return nil
}

// PIDs returns the process IDs of the nodes.
func (c *Cluster) PIDs() []int {
	var pids []int
	for _, n := range c.nodes {
		pids = append(pids, n.cmd.Process.Pid)
	}
	return pids
}

// Close stops the nodes, the leader first. It returns the errors of those that have failed.
func (c *Cluster) Close() error {
	var errs []error
	for i := len(c.nodes) - 1; i >= 0; i-- {
		n := c.nodes[i]
		_ = n.stdin.Close() // a canceled Start has closed it already
		if err := n.cmd.Wait(); err != nil {
			errs = append(errs, fmt.Errorf("ceiling node %d: %w: %s", i+1, err, bytes.TrimSpace(n.stderr.Bytes())))
		}
	}
	c.nodes = nil
	return errors.Join(errs...)
}
