package mountd

import (
	"log/slog"
	"time"

	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/pki"
)

// The values of --coherence. Daemons compare them in a takeover.
const (
	Strict      = "strict"
	CloseToOpen = "close-to-open"
)

// Config configures a Daemon. Mountpoint, Servers and Timeout are required.
type Config struct {
	Mountpoint string // an absolute path
	Path       string // the directory of the cluster to mount; the default is /
	Source     string // shown by mount(8)
	Options    fuse.Options
	Transport  string // empty selects the first that is available

	MaxBackground uint16      // see fuse.Config
	ReadAhead     units.Bytes // see fuse.Config.ReadAheadBytes
	JobPatterns   []string    // see fuse.Config

	Servers   []string
	ClusterID string        // empty accepts any cluster
	Store     *pki.Store    // this machine's certificate; nil for plain text
	Timeout   time.Duration // for connecting

	CacheTTL     time.Duration // of the kernel's attributes and entries
	SyncNames    bool          // commit each namespace operation before it returns
	IgnoreSync   bool          // sync(2) does not commit the mount
	LazyDirTimes bool
	NoHedge      bool // disable hedged reads
	Windows      clientcmd.Windows
	RequestBytes int    // the memory limit of the kernel's requests in flight
	RecoveryDir  string // for data that can no longer be committed; empty for none

	CacheDir         string // for whole files; empty for none
	CacheSize        units.Bytes
	WritePassthrough bool // write new files to CacheDir first

	Takeover    bool        // replace the daemon that serves Mountpoint
	KeepMounted bool        // leave the mount for a successor when the context ends
	Inheritable CommandLine // returned by Inherit to this daemon's successor

	Metrics string            // the address of /metrics; empty for none
	Traces  *optrace.Recorder // nil disables tracing
	Logger  *slog.Logger      // nil discards the log
}

// CommandLine holds the settings that a daemon was started with. The daemon only passes them on.
type CommandLine struct {
	Flags   map[string]string
	Options string // in the format of mount(8)
}
