package bench

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// The duration of one step. With the default, a run ends within two minutes even if every step uses
// up its grace.
const (
	DefaultStep = 5 * time.Second
	MinStep     = 100 * time.Millisecond
	MaxStep     = time.Minute
)

// Config configures a run.
type Config struct {
	Status   *admin.Status // names the servers and the drives
	Client   client.Config // with an administrator's certificate
	Step     time.Duration
	Progress func(activity string)
}

// Kind is the kind of part that a Row describes.
type Kind string

// The kinds.
const (
	Drive   Kind = "drive"
	Sync    Kind = "sync"    // a server's metadata disk
	Network Kind = "network" // a server's link: the slower of its best streams in and out
	Path    Kind = "path"    // the route between two servers, in its slower direction
	Write   Kind = "write"   // from this machine
	Read    Kind = "read"
)

// Row is the result for one part.
type Row struct {
	Kind           Kind       `json:"kind"`
	Name           string     `json:"name"`
	Node           cfs.NodeID `json:"node,omitempty"`
	Peer           cfs.NodeID `json:"peer,omitempty"` // the other end of a path
	Detail         string     `json:"detail,omitempty"`
	BytesPerSecond uint64     `json:"bytes_per_second,omitempty"`
	LatencyNS      uint64     `json:"latency_ns,omitempty"`
	Empty          bool       `json:"empty,omitempty"` // only unwritten blocks were read
	Outlier        bool       `json:"outlier"`
	Error          string     `json:"error,omitempty"` // why the part was not measured
}

// Result is the outcome of a run.
type Result struct {
	Rows     []*Row   `json:"rows"`
	Outliers []string `json:"outliers"` // the names of those rows
	Unjudged []string `json:"unjudged"` // the names of the Empty drives
	Limit    string   `json:"limit"`    // the part that limits the cluster; empty if unknown
	// LimitBytesPerSecond is the rate at which that part lets all clients together read.
	LimitBytesPerSecond uint64 `json:"limit_bytes_per_second"`
}

// Run measures the cluster. A part that cannot be measured gets a row with an error.
func Run(ctx context.Context, cfg Config) (*Result, error) {
	rows, err := measureServers(ctx, cfg)
	if err != nil {
		return nil, err
	}
	rows = append(rows, measureClient(ctx, cfg)...)
	if ctx.Err() != nil {
		return nil, cfs.ContextError(ctx, "")
	}
	return judge(rows), nil
}
