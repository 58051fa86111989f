package perf

import (
	"context"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	// votersID is the cluster ID of a voterSet.
	votersID = "cfs-perf"
	voters   = 3
	// voterDeviceBytes is the size of each device, a sparse file.
	voterDeviceBytes = 256 << 20
	// leaderPoll is short because the time to find a leader is part of the measured start time.
	leaderPoll = 2 * time.Millisecond
)

// voterSet is a cluster of three servers with no mount and no background I/O. Its own methods and
// fields number the servers from 0.
type voterSet struct {
	*cluster.Cluster
	program string // path of cfs
	tls     bool
	addrs   []string
}

// startVoters starts a cluster in dir with the given number of devices per server.
func startVoters(ctx context.Context, program, dir string, devices int, tls bool) (*voterSet, error) {
	c, err := benchutil.Launch(ctx, cluster.Spec{
		Dir: dir, Binary: program, ClusterID: votersID, TLS: tls,
		Nodes: voters, Devices: devices, DeviceSizeBytes: voterDeviceBytes,
		ServerArgs: []string{"--scrub-rate", "0", "--restripe-rate", "0", "--log-level", "warn"},
	})
	if err != nil {
		return nil, err
	}
	return &voterSet{Cluster: c, program: program, tls: tls, addrs: c.Addrs()}, nil
}

// close stops the servers and deletes their files. It accepts a nil receiver.
func (v *voterSet) close() error {
	if v == nil {
		return nil
	}
	return benchutil.Teardown(v.Cluster)
}

// identityDir returns the directory with the certificate of server i, or "" without TLS.
func (v *voterSet) identityDir(i int) string {
	if v.tls {
		return filepath.Join(v.DataDir(i+1), "identity")
	}
	return ""
}

// launchAll starts the stopped servers and returns as soon as one of them is the leader.
func (v *voterSet) launchAll(ctx context.Context) error {
	for i := range voters {
		if err := v.Launch(i + 1); err != nil {
			return err
		}
	}
	_, err := v.leader(ctx)
	return err
}

// leader waits until a server reports that it is the leader, and returns that server.
func (v *voterSet) leader(ctx context.Context) (int, error) {
	const op = "wait for a leader"
	for deadline := time.Now().Add(stateTimeout); time.Now().Before(deadline); {
		for i := range voters {
			r, err := v.Status(ctx, i+1)
			if err == nil && r.LeaderId == r.NodeId && r.LeaderId != 0 {
				return i, nil
			}
			if err != nil && !v.Alive(i+1) {
				return 0, cfs.Errorf(op, cfs.Unavailable, "server %d exited:\n%s", i+1, cluster.Tail(v.LogPath(i+1), 8))
			}
		}
		if err := pause(ctx, leaderPoll); err != nil {
			return 0, err
		}
	}
	return 0, cfs.Errorf(op, cfs.Timeout, "timed out after %s", stateTimeout)
}

// cpu returns the total CPU time of the servers.
func (v *voterSet) cpu() (time.Duration, error) {
	var sum time.Duration
	for i := range voters {
		t, err := benchutil.CPUTime(v.PID(i + 1))
		if err != nil {
			return 0, err
		}
		sum += t
	}
	return sum, nil
}

// memory returns the highest peak memory usage of any server, in bytes.
func (v *voterSet) memory() (int64, error) {
	var most int64
	for i := range voters {
		n, err := benchutil.PeakMemory(v.PID(i + 1))
		if err != nil {
			return 0, err
		}
		most = max(most, n)
	}
	return most, nil
}
