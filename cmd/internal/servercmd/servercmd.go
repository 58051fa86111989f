package servercmd

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/nfscmd"
	"github.com/claudefs/claudefs/internal/sysmon"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/node"
	"github.com/claudefs/claudefs/store"
)

// clockOffsetEnv sets the server's clock off, for tests: a duration.
const clockOffsetEnv = "CLAUDEFS_CLOCK_OFFSET"

// defaultScrubRate is the least rate of each device without --scrub-rate, in bytes per second.
const defaultScrubRate units.Bytes = 32 << 20

// defaultRestripeRate is what a node reads and writes to restripe files, in
// bytes per second: a gibibyte of files in forty seconds.
const defaultRestripeRate units.Bytes = 64 << 20

// defaultOutAfter leaves time to start a server anew, and for the like.
const defaultOutAfter = 10 * time.Minute

// flags holds the values of the command line.
type flags struct {
	cfg        node.Config
	nodeID     cli.ID
	siteID     cli.ID
	deviceSize units.Bytes
	scrub      units.Bytes
	cache      units.Bytes
	inline     units.Bytes
	restripe   units.Bytes
	logLevel   string
	profile    string
	tls        cli.OnOff
	trace      cli.OnOff
	nfs        nfscmd.Flags
	masterKey  cli.MasterKeyFlags
}

// New returns the server command with the given name.
func New(use string) *cobra.Command {
	f, path := newFlags(), use
	if !strings.HasPrefix(use, "cfs") { // a subcommand, not a program
		path = "cfs " + use
	}
	cmd := &cobra.Command{
		Use:   use,
		Short: "run a server",
		Long: `Runs a server until SIGINT or SIGTERM.

The servers in --seed-nodes create a cluster and are its voters. They recognize each other by a
bootstrap secret. Without --bootstrap-token, the first one generates it, in the file bootstrap-token
in its data directory. Start the others with the same list and that secret, or with "join".

Blank devices are formatted. A device or data directory of another cluster or node is rejected;
erase a used device with "cfs-storaged format" first. Without --device, the first start creates a
device file in the data directory.

The data directory records the server's identity, addresses and devices, including those that were
added at run time, so a restart needs only --data-dir.

With a master key, the cluster encrypts all data and metadata at rest. Give the same key to every
server at every start, and keep a copy: without it, the data is lost.

With --export, the server also runs an NFS gateway; "cfs nfs --help" describes the syntax. Exports
are not recorded in the data directory, so put them in server.toml. SIGHUP then reloads them.`,
		Example: "  " + path + ` --cluster-id lab --node-id storage-1 --data-dir /var/lib/cfs \
      --device /dev/nvme0n1,/dev/nvme1n1 --seed-nodes storage-1,storage-2,storage-3 \
      --bootstrap-token @/etc/claudefs/secret`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	cli.SetScope(cmd, "server")
	f.common(cmd, "")
	fl := cmd.Flags()
	fl.StringVar(&f.cfg.ClusterID, "cluster-id", "", "name of the cluster: 1 to 63 characters of A-Z a-z 0-9 . _ -")
	fl.StringSliceVar(&f.cfg.Seeds, "seed-nodes", nil, "HOST[:PORT] of each initial voter, in the order of their node IDs (default: only this server)")
	_ = cmd.MarkFlagRequired("data-dir") // It fails only for an unknown flag.
	cmd.AddCommand(newJoin(path), newRecover(path), newRestore(path))
	return cmd
}

func newFlags() *flags {
	return &flags{
		nodeID: cli.ID{Least: 1, Bits: 16}, siteID: cli.ID{Bits: 8},
		scrub: defaultScrubRate, restripe: defaultRestripeRate, tls: true, trace: true,
	}
}

// common adds the flags that "server" and "server join" share.
func (f *flags) common(cmd *cobra.Command, dataDir string) {
	cli.GroupFlags(cmd, flagGroups)
	fl := cmd.Flags()
	fl.StringSliceVar(&f.cfg.Join, "seed", nil, "join the cluster of these servers, each HOST[:PORT]; one that responds is enough")
	fl.Var(&f.nodeID, "node-id", "name or number (`ID`) of this server; a seed node's number is its position in --seed-nodes, from 1 (default: the host name)")
	fl.Var(&f.siteID, "site-id", "name or number (`ID`) of the site")
	fl.StringVar(&f.cfg.FailureDomain, "failure-domain", "", "`NAME` of this server's rack or zone; stripes are placed to survive the loss of one (default: the last name given, or none)")
	fl.StringVar(&f.cfg.ReplicationTarget, "replication-target", "", "HOST[:PORT] of the conduit to the other site; see \"cfs admin replication pair --help\"")
	fl.StringVar(&f.cfg.Listen, "listen", "", "HOST[:PORT] to listen on (default with seeds: all addresses, and the seed node's port or 9400)")
	fl.StringSliceVar(&f.cfg.Networks, "networks", nil, "subnets that carry file data, such as 10.1.0.0/16,10.2.0.0/16 (default: none, so data goes to the advertised address)")
	fl.StringVar(&f.cfg.Advertise, "advertise", "", "HOST[:PORT] at which others reach this server (default: its entry in --seed-nodes, or its own address)")
	fl.StringVar(&f.cfg.DataDir, "data-dir", dataDir, "directory for the server's identity and metadata replica")
	fl.StringSliceVar(&f.cfg.Devices, "device", nil, "block devices or files that store data, comma-separated or repeated (default: a device file in the data directory)")
	fl.Var(&f.deviceSize, "device-size", "size of the device file that the first start creates without --device (default: "+units.Bytes(node.DefaultDeviceFileBytes).String()+", at most half of the free space)")
	fl.StringVar(&f.cfg.Metrics, "metrics", "", "HOST[:PORT] for /metrics and /healthz; requires a client certificate if TLS is on")
	fl.StringVar(&f.cfg.MetricsHTTP, "metrics-http", "", "HOST[:PORT] for /metrics and /healthz over plain HTTP, or off (default for a new server without --metrics: port 9800)")
	fl.BoolVar(&f.cfg.Force, "force", false, "at every start, erase devices that hold other data, another cluster's data or a damaged superblock; prefer the one-time \"cfs-storaged format DEVICE\"")
	fl.Var(&f.scrub, "scrub-rate", "read rate per device and second of the daily checksum verification; 0 disables it; unless set, it rises so that a pass fits in a day")
	fl.DurationVar(&f.cfg.RestripeAge, "restripe-age", 0, "how long a file must be unchanged before it is restriped (default 15s)")
	fl.Var(&f.restripe, "restripe-rate", "I/O per second that this server spends on restriping files; 0 on the leader disables it for all")
	fl.DurationVar(&f.cfg.ReclaimInterval, "reclaim-interval", store.DefaultReclaimInterval, "minimum interval between scans for unreferenced shards; all scans together take at most a tenth of a core on the leader")
	fl.DurationVar(&f.cfg.OutAfter, "out-after", defaultOutAfter, "how long a device may be down before its shards are rebuilt on other devices")
	fl.DurationVar(&f.cfg.Timeouts.Session, "session-timeout", node.DefaultSessionTimeout, "how long other clients wait for the files and locks of a silent client; the leader's value applies")
	fl.DurationVar(&f.cfg.Timeouts.SessionLimit, "session-limit", node.DefaultSessionLimit, "how long a silent client keeps its session while no other client needs its files or locks; the leader's value applies")
	fl.DurationVar(&f.cfg.Timeouts.Election, "election-timeout", node.DefaultElectionTimeout, "least time without a leader before this voter starts an election")
	fl.IntVar(&f.cfg.MaxConnections, "max-connections", 0, "connections to accept, including those reserved for servers and administrators (default: from the limit on open files and the memory)")
	fl.IntVar(&f.cfg.MaxLeases, "max-leases", 0, "read leases and opened files that the leader tracks for all clients together (default: as many as fit in 1/16 of the memory)")
	fl.Var(&f.inline, "max-inline-data", "total size of the small files that are stored in the metadata, at least 1GiB; the leader's value applies (default: 1/16 of the smallest metadata disk)")
	fl.Var(&f.cache, "metadata-cache", "size of a voter's cache of metadata blocks (default: 1/16 of the memory, at least 256MiB)")
	fl.Var(&f.trace, "trace", "record request latencies for \"cfs admin trace\"")
	fl.StringVar(&f.cfg.OTLPEndpoint, "otlp-endpoint", "", "`URL` of an OpenTelemetry collector (OTLP over HTTP) for the traces of slow operations")
	fl.StringVar(&f.cfg.OTLPHeaders, "otlp-headers", "", "HTTP headers for --otlp-endpoint, as NAME=VALUE separated by commas, or @FILE")
	f.addWindows(fl)
	f.addSecurity(fl)
	f.masterKey.Add(fl)
	f.addBackupSchedule(fl)
	f.nfs.Add(fl, "nfs-")
	fl.StringVar(&f.profile, "profile", "", "write a profile to the data directory: "+cli.ProfileHelp)
	fl.StringVar(&f.logLevel, "log-level", "info", "debug, info, warn or error")
}

func (f *flags) run(cmd *cobra.Command) error {
	log, err := cli.NewLogger(cmd.ErrOrStderr(), f.logLevel)
	if err != nil {
		return err
	}
	prof, err := cli.NewProfile(f.profile)
	if err != nil {
		return err
	}
	if off := os.Getenv(clockOffsetEnv); off != "" {
		if f.cfg.ClockOffset, err = time.ParseDuration(off); err != nil {
			return cli.Usage(clockOffsetEnv, "invalid duration %q", off)
		}
	}
	if cmd.Flags().Changed("device") && len(f.cfg.Devices) == 0 {
		return cli.Usage("--device", "the list is empty")
	}
	if err := f.nfs.Check(); err != nil {
		return err
	}
	f.nfs.EnableReload(cmd)
	if f.cfg.MasterKeys, err = f.masterKey.Load(cmd.Context(), f.cfg.DataDir); err != nil {
		return err
	}
	id := uint16(f.nodeID.Number)
	f.cfg.TLS, f.cfg.NoTraces = bool(f.tls), !bool(f.trace)
	f.cfg.ScrubBytesPerSecond, f.cfg.MetadataCacheBytes = int64(f.scrub), int64(f.cache)
	f.cfg.Machine, f.cfg.AdaptiveScrub = thisMachine(), !cmd.Flags().Changed("scrub-rate")
	f.cfg.MaxInlineBytes = uint64(f.inline)
	f.cfg.RestripeBytesPerSecond = int64(f.restripe)
	f.cfg.NodeID, f.cfg.NodeName = cfs.NodeID(id), f.nodeID.Name
	f.cfg.Site, f.cfg.SiteName = uint8(f.siteID.Number), f.siteID.Name
	f.cfg.UseDefaults, f.cfg.DeviceFileBytes = true, int64(f.deviceSize)
	if f.cfg.Logger = log; cmd.Flags().Changed("node-id") {
		f.cfg.Logger = log.With("node", f.nodeID.String())
	}
	injectFaults(cmd.Context(), &f.cfg, os.Getenv(faultDirEnv))
	go tuneCollector(cmd.Context())
	go sysmon.Relax(cmd.Context(), log)
	srv, err := node.Start(cmd.Context(), f.cfg)
	if err != nil {
		return err
	}
	srv.AwaitReplay(cmd.Context())
	defer cli.NotifyReady(cmd.Context(), log, srv.Ping)()
	go cli.PauseBySignal(cmd.Context(), srv.PauseTraces)
	if prof.Wanted() {
		dir := filepath.Join(f.cfg.DataDir, "profile")
		log.Info("profiling", "kind", f.profile, "dir", dir)
		defer prof.Start(dir)()
	}
	return f.waitWithNFS(cmd.Context(), srv)
}
