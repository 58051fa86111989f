package main

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs/internal/mountd"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/sysmem"
	"github.com/claudefs/claudefs/internal/sysmon"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/node"
)

const (
	// timeoutFlag means more where it is given than by its default.
	timeoutFlag = "timeout"
	// maxSpareProcs bounds what GOMAXPROCS is raised by: the collector takes a quarter of all.
	maxSpareProcs = 8
	// goMaxThreads is the default thread limit of the Go runtime.
	goMaxThreads = 10_000
	// noHedgeEnv disables hedged reads if it is not empty. cfs-perf sets it to count requests.
	noHedgeEnv = "CLAUDEFS_NO_HEDGE"
	// ignoreSyncEnv acts as --ignore-sync if it is not empty. Tests set it: unlike a flag, it does not
	// keep an older daemon from taking over.
	ignoreSyncEnv = "CLAUDEFS_IGNORE_SYNC"
)

// mountFlags are the values of `cfs mount`.
type mountFlags struct {
	mountd.Config
	logFile    string
	logLevel   string
	syslog     bool
	recovery   string // the value of --recovery-dir
	foreground bool
	retry      bool // the value of --bg
	detach     bool
	coherence  string
	readyFD    int
	words      []string // the mount(8) options that Options was built from
	trace      cli.OnOff
	identity   clientcmd.Identity
}

// newMountCmd makes `cfs mount`.
func newMountCmd() *cobra.Command {
	f := &mountFlags{}
	cmd := &cobra.Command{
		Use:   "mount MOUNTPOINT [--server HOST[:PORT][,HOST[:PORT]..]]",
		Short: "mount the file system and wait until it is usable",
		Long: `Mounts the cluster at MOUNTPOINT, and returns when the mount is usable. A daemon then serves it
until "cfs umount". The first mount on a machine needs a client token in --token or CFS_TOKEN.
Without --server, later mounts use the same servers, and a mount on a server uses that server.

"mount -t fuse.cfs HOST[,HOST..]:/[PATH] MOUNTPOINT" and fstab do the same. There, a flag is an
option with underscores, such as cache_dir=/ssd.

"cfs mount --takeover MOUNTPOINT" replaces the daemon of a mount while programs keep their open
files and locks. If the daemon of root's mount has died, repeating the original command within a
minute recovers the mount in place. Neither works for a mount with --transport uring.`,
		Args: cobra.ExactArgs(1),
	}
	cli.GroupFlags(cmd, mountFlagGroups)
	fl := cmd.Flags()
	f.add(fl)
	options := fl.StringP("options", "o", "", "mount(8) options: ro,sync,dirsync,noatime,noexec,allow_suid,allow_dev,allow_other,idmap,stream,uid=N,gid=N, or a flag in the form cache_ttl=1s")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if !f.Takeover {
			return f.identity.Discover(fl.Lookup("server"), f.ClusterID)
		}
		cli.DropConfigured(fl, "takeover") // The running daemon's settings take their place.
		return fl.SetAnnotation("server", cobra.BashCompOneRequiredFlag, []string{"false"})
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		point, err := args[0], f.apply(fl, *options, false)
		if err == nil && f.Takeover {
			point, err = f.inherit(fl, point)
		}
		if err != nil {
			newReporter(f.readyFD).tell(err)
			return err
		}
		cli.DropOverridden(fl)
		return f.run(cmd, fl, point)
	}
	// It fails only for a name that is not a flag.
	_ = cmd.MarkFlagRequired("server")
	return cmd
}

// add declares the flags. Every one is an option of mount(8) too; see mountoptions.go.
func (f *mountFlags) add(fl *pflag.FlagSet) {
	fl.StringSliceVar(&f.Servers, "server", nil, "servers, each HOST[:PORT] or unix:PATH; one that responds is enough")
	fl.StringVar(&f.ClusterID, "cluster-id", "", "fail unless the servers belong to this cluster")
	fl.DurationVar(&f.CacheTTL, "cache-ttl", client.DefaultCacheTTL, "kernel attribute and entry cache timeout, capped at "+client.MaxObserverTTL.String()+"; 0 disables the cache")
	fl.DurationVar(&f.Timeout, timeoutFlag, admin.DefaultTimeout, "connection timeout; if set, file operations also fail with EIO after this long instead of waiting for the cluster")
	fl.StringVar(&f.Path, "path", "/", "directory of the cluster to mount")
	fl.StringVar(&f.Source, "source", "", "source name shown by mount(8) and df(1)")
	fl.StringVar(&f.Metrics, "metrics", "", "HOST[:PORT] for /metrics (default: none)")
	fl.StringVar(&f.logFile, "log-file", "", "append the log to this file (default: standard error with --foreground; otherwise syslog, or "+defaultLogName+" in "+systemLogDir+" without syslog)")
	fl.StringVar(&f.recovery, "recovery-dir", "", "local directory for written data that can no longer be committed, or off (default: "+systemRecoveryDir+" for root)")
	fl.BoolVar(&f.syslog, "syslog", false, "log to syslog, also with --foreground")
	fl.StringVar(&f.logLevel, "log-level", "info", "debug, info, warn or error")
	fl.BoolVar(&f.SyncNames, "sync-names", false, "commit each create, rename and unlink before it returns")
	fl.BoolVar(&f.Options.CommitOnClose, "commit-on-close", false, "commit a written file's data, attributes and name before close returns, as NFS does")
	fl.BoolVar(&f.IgnoreSync, "ignore-sync", false, "let sync(2) return without committing this mount, so that it never waits for the cluster")
	fl.BoolVar(&f.foreground, "foreground", false, "serve the mount from this process instead of a daemon")
	fl.BoolVar(&f.retry, "bg", false, "if the cluster is unreachable, return and keep trying in the background")
	fl.BoolVar(&f.Takeover, "takeover", false, "replace the daemon of the mount at MOUNTPOINT and inherit its flags")
	fl.BoolVar(&f.KeepMounted, "keep-mounted", false, "at SIGTERM, commit and exit without unmounting, so that the next \"cfs mount\" continues the mount")
	addTransport(fl, &f.Transport)
	fl.Uint16Var(&f.MaxBackground, "max-background", 0, "limit of read-ahead and asynchronous direct I/O requests in flight (default: 32 for each CPU if memory allows, at least 64)")
	fl.Var(&f.ReadAhead, "read-ahead", "size of the kernel's readahead, which it also reads around a page fault; 0 selects 1MiB, or 128KiB without root")
	fl.StringVar(&f.coherence, "coherence", mountd.CloseToOpen, "data consistency between mounts: "+mountd.CloseToOpen+", or "+mountd.Strict+" as on a local disk")
	fl.BoolVar(&f.LazyDirTimes, "lazy-dir-times", false, "let the times of a directory lag by up to 1 s while this mount and others change it")
	fl.StringSliceVar(&f.JobPatterns, "job-pattern", nil, "control groups of further batch schedulers, each such as sge=/sge/{id}; Slurm, PBS and LSF are built in")
	f.trace = true
	fl.Var(&f.trace, "trace", "record operation latencies for \"cfs admin trace\"")
	f.Windows.Add(fl)
	f.addCache(fl)
	f.identity.Add(fl)
	f.identity.AddToken(fl)
	f.identity.Roles = []cfs.Role{cfs.RoleClient, cfs.RoleGateway, cfs.RoleAdmin, cfs.RoleStorage}
	fl.IntVar(&f.readyFD, "ready-fd", 0, "file descriptor on which the daemon reports its start")
	fl.BoolVar(&f.detach, "detach", false, "start a new session before reporting on --ready-fd")
	// They fail only for a name that is not a flag.
	_ = fl.MarkHidden("detach")
	_ = fl.MarkHidden("ready-fd")
	_ = fl.MarkHidden("source")
}

// addTransport declares --transport, and checkTransport refuses a value that is none.
func addTransport(fl *pflag.FlagSet, name *string) {
	fl.StringVar(name, "transport", "", "FUSE transport: "+fuse.TransportDev+" (/dev/fuse), or "+fuse.TransportURing+" (FUSE over io_uring), which allows no takeover and no recovery from a crash (default: "+fuse.TransportDev+")")
}

func checkTransport(name string) error {
	if fuse.CheckTransport(name) != nil {
		return cli.Usage("--transport", "want "+fuse.TransportURing+" or "+fuse.TransportDev)
	}
	return nil
}

// check refuses a command line that cannot be meant.
func (f *mountFlags) check() error {
	if err := f.Windows.Check(); err != nil {
		return err
	}
	if len(f.Servers) == 0 {
		return cli.Usage("--server", "the list is empty")
	}
	for _, s := range f.Servers {
		if _, err := hostport.Parse(s, hostport.ServerPort); err != nil {
			return cli.Usage("--server", "%v", err)
		}
	}
	if f.ClusterID != "" {
		if err := node.CheckClusterID(f.ClusterID); err != nil {
			return err
		}
	}
	if f.Metrics != "" {
		if err := node.CheckAddr("--metrics", f.Metrics); err != nil {
			return err
		}
	}
	if f.syslog && f.logFile != "" {
		return cli.Usage("--syslog", "cannot be combined with --log-file")
	}
	if f.CacheTTL < 0 {
		return cli.Usage("--cache-ttl", "must not be negative")
	}
	if f.Timeout <= 0 {
		return cli.Usage("--timeout", "want a positive duration")
	}
	if !strings.HasPrefix(f.Path, "/") {
		return cli.Usage("--path", "%q must start with /", f.Path)
	}
	if err := checkTransport(f.Transport); err != nil {
		return err
	}
	if _, err := top.ParseJobPatterns(strings.Join(f.JobPatterns, ",")); err != nil {
		return cli.Usage("--job-pattern", "%v", err)
	}
	if f.ReadAhead != 0 && !f.Takeover {
		if err := fuse.CheckReadAhead(int(f.ReadAhead)); err != nil {
			return cli.Usage("--read-ahead", "%v", err)
		}
	}
	if f.KeepMounted && (f.Transport == fuse.TransportURing || os.Geteuid() != 0) {
		return cli.Usage("--keep-mounted", "needs root, and cannot be combined with --transport "+fuse.TransportURing)
	}
	if f.coherence != mountd.Strict && f.coherence != mountd.CloseToOpen {
		return cli.Usage("--coherence", "want "+mountd.Strict+" or "+mountd.CloseToOpen)
	}
	if f.coherence == mountd.Strict && f.CacheDir != "" {
		return cli.Usage("--cache-dir", "cannot be combined with --coherence "+mountd.Strict+", because passthrough reads cannot be invalidated")
	}
	if f.Options.Sync && f.WritePassthrough {
		return cli.Usage("option sync", "cannot be combined with --write-passthrough")
	}
	return f.checkCache()
}

// run does what the flags, which are in fl, say.
func (f *mountFlags) run(cmd *cobra.Command, fl *pflag.FlagSet, point string) (err error) {
	rep := newReporter(f.readyFD)
	rep.detach = f.detach
	defer func() { rep.tell(err) }()
	if err := f.check(); err != nil {
		return err
	}
	if fl.Changed(timeoutFlag) {
		f.Options.Timeout = f.Timeout
	}
	f.Options.Strict = f.coherence == mountd.Strict
	if f.Source == "" {
		f.Source = strings.Join(f.Servers, ",") + ":" + f.Path
	}
	if !f.Takeover {
		if point, err = mountpoint(point); err != nil {
			return err
		}
		if err := f.checkCacheOutside(point); err != nil {
			return err
		}
	}
	if f.logFile != "" {
		if f.logFile, err = filepath.Abs(f.logFile); err != nil {
			return cfs.E("--log-file", cfs.KindOf(err), err)
		}
	}
	if f.recovery != "" && f.recovery != "off" && !filepath.IsAbs(f.recovery) {
		return cli.Usage("--recovery-dir", "want an absolute path, or off")
	}
	if f.identity.Dir != "" {
		if f.identity.Dir, err = filepath.Abs(f.identity.Dir); err != nil {
			return cfs.E("--identity-dir", cfs.KindOf(err), err)
		}
	}
	// An automounter retries at the next access, and must not be told of a mount that does not exist.
	f.retry = f.retry && !f.Takeover && !automounted(point)
	console, err := cli.NewLogger(cmd.ErrOrStderr(), f.logLevel)
	if err == nil && !f.retry { // Otherwise each attempt does this, because it may need the servers.
		err = f.identify(cmd.Context(), console)
	}
	if err != nil {
		return err
	}
	if !f.foreground {
		return f.daemonize(cmd, fl, point)
	}
	log, closeLog, err := f.openLog(cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	defer closeLog()
	if fl.Changed("cache-ttl") && f.CacheTTL > client.MaxObserverTTL {
		log.Warn("--cache-ttl is capped: the kernel revalidates sooner, from the mount's own cache", "requested", f.CacheTTL, "effective", client.MaxObserverTTL)
	}
	err = f.serve(cmd.Context(), fl, point, log, rep)
	if err != nil && (f.syslog || f.logsApartFromStderr()) { // The caller prints it only to standard error.
		log.Error("mount failed", "mountpoint", point, "err", err)
	}
	return err
}

// serve prepares this process, and serves the mount from it.
func (f *mountFlags) serve(ctx context.Context, fl *pflag.FlagSet, point string, log *slog.Logger, rep *reporter) error {
	tuneRuntime(&f.Windows)
	lowerOOMScore(log)
	go sysmon.Relax(ctx, log)
	cfg := f.Config
	cfg.Mountpoint, cfg.Logger, cfg.RequestBytes = point, log, requestBytes()
	cfg.RecoveryDir, cfg.NoHedge = recoveryDir(f.recovery), os.Getenv(noHedgeEnv) != ""
	cfg.IgnoreSync = f.IgnoreSync || os.Getenv(ignoreSyncEnv) != ""
	if f.trace {
		cfg.Traces = optrace.New(0, clientcmd.RecentTraces)
	}
	go cli.PauseBySignal(ctx, cfg.Traces.Pause)
	run := func(ready func()) error {
		cfg.Store = f.Store
		cfg.Inheritable = mountd.CommandLine{Flags: f.changedFlags(fl), Options: strings.Join(f.words, ",")}
		return mountd.New(cfg).Run(ctx, func() {
			ready()
			rep.tell(nil)
			// The check is empty on purpose. Any request could wait for the cluster, and a watchdog that
			// killed the mount during an outage would lose its dirty data. It runs until the process exits.
			cli.NotifyReady(ctx, log, func(context.Context) error { return nil })
		})
	}
	if f.retry {
		return f.serveWithRetries(ctx, point, log, rep, run)
	}
	return run(func() {})
}

// inherit gives each flag that is not on the command line the running daemon's value, and returns
// the absolute mount point.
func (f *mountFlags) inherit(fl *pflag.FlagSet, name string) (point string, err error) {
	if f.Transport == fuse.TransportURing {
		return "", cli.Usage("--takeover", "cannot be combined with --transport "+fuse.TransportURing)
	}
	point, line, err := mountd.Inherit(name)
	if err != nil {
		return "", err
	}
	flags := line.Flags
	if fl.Changed("log-file") || fl.Changed("syslog") {
		delete(flags, "log-file")
		delete(flags, "syslog")
	}
	for _, flag := range slices.Sorted(maps.Keys(flags)) {
		if fl.Changed(flag) {
			continue
		}
		if err := fl.Set(flag, flags[flag]); err != nil {
			return "", cfs.Errorf("take over "+name, cfs.KindOf(err), "the running daemon's --%s: %w", flag, err)
		}
	}
	if len(f.words) == 0 {
		err = f.apply(fl, line.Options, false)
	}
	return point, err
}

// daemonize starts a daemon that does the same in the foreground, and waits for its report.
func (f *mountFlags) daemonize(cmd *cobra.Command, fl *pflag.FlagSet, point string) error {
	output, err := f.daemonOutput(cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	defer output.Close()
	ctx := cmd.Context()
	d := daemonSpec{args: f.daemonArgs(fl, point), takeover: f.Takeover, limit: f.Timeout, log: output, warnings: cmd.ErrOrStderr()}
	if f.Takeover { // Stopping a daemon that has just taken over would unmount.
		ctx, d.limit = context.WithoutCancel(ctx), d.limit+mountd.TakeoverTimeout
	}
	if f.retry { // The daemon enrols too.
		d.token, d.limit = f.identity.Token, d.limit+f.Timeout
	}
	return d.start(ctx)
}

// identify finds this machine's certificate, or exchanges the token for one.
func (f *mountFlags) identify(ctx context.Context, log *slog.Logger) (err error) {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	if f.Store, err = f.identity.Open(ctx, f.Servers, f.ClusterID, log); err != nil {
		return err
	}
	if f.identity.TLS = f.Store != nil; f.identity.TLS {
		f.identity.Dir = f.Store.Dir()
	}
	return nil
}

// changedFlags returns the settings that were given or differ from their defaults. An older daemon
// refuses to take over a mount that names a flag which it does not know, so defaults must stay out.
// It omits the token, which other users could read in a command line.
func (f *mountFlags) changedFlags(fl *pflag.FlagSet) map[string]string {
	flags := map[string]string{}
	fl.VisitAll(func(flag *pflag.Flag) {
		if value := flag.Value.String(); flag.Changed || value != flag.DefValue {
			flags[flag.Name] = value
		}
	})
	for _, name := range []string{"token", "options", "ready-fd", "detach", "bg", "foreground", "takeover"} {
		delete(flags, name)
	}
	// The text of a list has brackets, which Set would take for a part of the items.
	flags["server"] = strings.Join(f.Servers, ",")
	if _, given := flags["job-pattern"]; given {
		flags["job-pattern"] = strings.Join(f.JobPatterns, ",")
	}
	return flags
}

// daemonArgs returns the arguments with which a daemon does the same in the foreground.
func (f *mountFlags) daemonArgs(fl *pflag.FlagSet, point string) []string {
	args := []string{"--foreground", "--options=" + strings.Join(f.words, ",")}
	if f.Takeover {
		args = append(args, "--takeover")
	}
	if f.retry {
		args = append(args, "--bg")
	}
	flags := f.changedFlags(fl)
	for _, name := range slices.Sorted(maps.Keys(flags)) {
		args = append(args, "--"+name+"="+flags[name])
	}
	return append(args, "--", point)
}

// mountpoint is the absolute path of the directory to mount on. What may be
// mounted there already is left for fuse.Mount to judge.
func mountpoint(path string) (string, error) {
	op := "mount " + path
	abs, err := filepath.Abs(path)
	if err != nil {
		return "", cfs.E(op, cfs.KindOf(err), err)
	}
	if mountd.IsMounted(abs) {
		return abs, nil
	}
	fi, err := os.Stat(abs)
	switch {
	case errors.Is(err, syscall.ENOTCONN), mountinfo.IsDying(err): // The daemon has died.
	case err != nil:
		return "", cfs.E(op, cfs.KindOf(err), errors.Unwrap(err))
	case !fi.IsDir():
		return "", cfs.E(op, cfs.NotDir, nil)
	}
	return abs, nil
}

// tuneRuntime fits Go's runtime to a mount, unless the environment says otherwise.
func tuneRuntime(w *clientcmd.Windows) {
	w.LimitHeap(0)
	// The io_uring transport may start a thread for each MiB of request memory.
	debug.SetMaxThreads(goMaxThreads + requestBytes()>>20)
	// A thread that waits for the kernel's next request keeps its P until the runtime's monitor takes it away, and each CPU
	// has such a thread: without spare ones, whatever else has work waits for that.
	if n := runtime.GOMAXPROCS(0); os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(n + min(n, maxSpareProcs))
	}
}

// requestBytes returns the memory limit of the requests in flight.
func requestBytes() int {
	return int(min(int64(fuse.MaxRequestBytes()), sysmem.Total()/8))
}
