package mountd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/takeover"
	"github.com/claudefs/claudefs/pki"
)

// This file is the new process's side of a takeover. handover.go is the running daemon's.

const (
	// TakeoverTimeout exceeds the sum of the deadlines of a takeover, apart from Config.Timeout.
	TakeoverTimeout = takeover.SuspendTimeout + 2*takeover.ResumeTimeout + time.Minute
	// abandonTimeout is how long a failed takeover may take to stop its client.
	abandonTimeout = time.Second
)

// runningMount is a mount that a daemon of this user serves.
type runningMount struct {
	point string
	dev   string // as mountDev returns it
}

// findMount finds the mount at a path. It sends no request to the mount's daemon.
func findMount(name string) (runningMount, error) {
	point, err := filepath.Abs(name)
	if err != nil {
		return runningMount{}, err
	}
	if parent, err := filepath.EvalSymlinks(filepath.Dir(point)); err == nil {
		point = filepath.Join(parent, filepath.Base(point))
	}
	m, found, err := mountinfo.At(point)
	if err != nil {
		return runningMount{}, err
	}
	if !found {
		if target, err := resolveMountpoint(point); err == nil && target != point {
			return findMount(target)
		}
	}
	if !found || m.Type != "fuse.cfs" {
		return runningMount{}, cfs.Errorf("", cfs.NotFound, "not a ClaudeFS mount point")
	}
	for option := range strings.SplitSeq(m.SuperOptions, ",") {
		if uid, ok := strings.CutPrefix(option, "user_id="); ok && uid != strconv.Itoa(os.Geteuid()) {
			return runningMount{}, cfs.Errorf("", cfs.Permission,
				"the mount belongs to user %s: run the command as that user", uid)
		}
	}
	return runningMount{point, strings.ReplaceAll(m.Dev, ":", "-")}, nil
}

func takeoverError(point string, err error) error {
	return cfs.E("take over "+point, cfs.KindOf(err), err)
}

// Inherit prepares a takeover of the mount at name. It returns the absolute mount point and the
// command line of the running daemon.
func Inherit(name string) (point string, line CommandLine, err error) {
	running, err := findMount(name)
	if err != nil {
		return "", line, takeoverError(name, err)
	}
	old, err := takeover.Dial(socketPath(lockPath(running.dev)))
	if err != nil {
		return "", line, takeoverError(name, err)
	}
	old.Close(nil)
	if err := checkUnit(old.Offer.Service); err != nil {
		return "", line, takeoverError(name, err)
	}
	return running.point, CommandLine{old.Offer.Flags, old.Offer.Options}, nil
}

// checkUnit refuses to move a systemd unit's main process out of the unit, where it would end with
// the caller's session.
func checkUnit(service *takeover.Service) error {
	if service == nil || service.Cgroup == ownCgroup() {
		return nil
	}
	return cfs.Errorf("", cfs.Invalid, "systemd runs the daemon: use systemctl reload '%s'",
		path.Base(strings.TrimSpace(service.Cgroup)))
}

func ownCgroup() string {
	text, _ := os.ReadFile("/proc/self/cgroup") // Without /proc, all processes look alike.
	return string(text)
}

// fixedSettings returns the settings that a takeover cannot change. The names are part of the
// protocol.
func (c *Config) fixedSettings(cl *client.Client) map[string]string {
	o := &c.Options
	id := func(n *uint32) string {
		if n == nil {
			return ""
		}
		return fmt.Sprint(*n)
	}
	identityDir, coherence := "", CloseToOpen
	if c.Store != nil {
		identityDir = c.Store.Dir()
	}
	if o.Strict {
		coherence = Strict
	}
	settings := map[string]string{
		// These are empty by default, as they are for a daemon without the flags.
		"--read-ahead":     strings.TrimLeft(strconv.Itoa(int(c.ReadAhead)), "0"),
		"--max-background": strings.TrimLeft(strconv.Itoa(int(c.MaxBackground)), "0"),
		"the cluster":      fmt.Sprintf("%s (%x)", cl.ClusterID(), [16]byte(cl.ClusterIdentity())),
		"--path":           path.Clean(c.Path), "--identity-dir": identityDir,
		"--cache-dir": c.CacheDir, "--coherence": coherence,
		"option uid": id(o.UID), "option gid": id(o.GID), "option context": o.SecurityContext,
	}
	if settings["option idmap"] = ""; o.IDMap {
		settings["option idmap"] = "true"
	}
	for name, on := range map[string]bool{
		"--write-passthrough": c.WritePassthrough, "option ro": o.ReadOnly, "option noatime": o.NoAtime,
		"option noexec": o.NoExec, "option nosymfollow": o.NoSymfollow, "option sync": o.Sync,
		"option dirsync": o.DirSync, "option suid": o.Suid, "option dev": o.Dev,
		"option allow_other": o.AllowOther,
	} {
		settings[name] = strconv.FormatBool(on)
	}
	return settings
}

// probeCluster checks that this process can use the cluster, and returns its fixed settings.
func (d *Daemon) probeCluster(ctx context.Context) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeout)
	defer cancel()
	cl, err := d.connectBriefly(ctx, "takeover")
	if err != nil {
		return nil, explainConnect(err)
	}
	return d.cfg.fixedSettings(cl), cl.Close(ctx)
}

// connectBriefly opens a session that does not serve the mount.
func (d *Daemon) connectBriefly(ctx context.Context, purpose string) (*client.Client, error) {
	return client.New(ctx, client.Config{
		Servers: clientcmd.WithKnownServers(d.cfg.Store, d.cfg.Servers), ClusterID: d.cfg.ClusterID, TLS: identity.TLS(d.cfg.Store),
		Name: pki.ThisMachine() + ":" + purpose, Logger: d.log.With("part", "client"),
	})
}

func compareSettings(running, own map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(running)) {
		if running[name] != own[name] {
			return cfs.Errorf("", cfs.Invalid, "%s cannot change from %q to %q", name, running[name], own[name])
		}
	}
	return nil
}

// takeOver takes the mount over from its daemon. If it fails, that daemon serves the mount.
func (d *Daemon) takeOver(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			err = takeoverError(d.point, err)
		}
	}()
	running, err := findMount(d.point)
	if err != nil {
		return err
	}
	own, err := d.probeCluster(ctx)
	if err != nil {
		return err
	}
	old, err := takeover.Dial(socketPath(lockPath(running.dev)))
	if err != nil {
		return err
	}
	defer func() { old.Close(err) }()
	if err := compareSettings(old.Offer.Fixed, own); err != nil {
		return err
	}
	d.cfg.Options.Root = old.Offer.Root
	state, err := old.Request()
	if err != nil {
		return err
	}
	if err := d.resumeFrom(ctx, old, state); err != nil {
		d.abandon()
		state.Close()
		return err
	}
	d.lock = &mountLock{f: state.Files[0], path: lockPath(running.dev)}
	if s := old.Offer.Service; s != nil {
		cli.InheritUnit(s.NotifySocket, s.WatchdogUS)
	}
	d.log.Info("took over the mount", "mountpoint", d.point, "from", old.PID())
	return nil
}

// resumeFrom resumes the state that a daemon has sent. Its first descriptor is the mount's lock.
func (d *Daemon) resumeFrom(ctx context.Context, old *takeover.Daemon, state *takeover.State) error {
	if len(state.Files) == 0 {
		return errors.New("the running daemon sent no descriptors")
	}
	if err := d.listenMetrics(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, takeover.ResumeTimeout)
	defer cancel()
	if err := d.connect(ctx, state.Client); err != nil {
		return err
	}
	stopWaiting := old.KeepWaiting() // The session is safe now, so the daemon need not hurry.
	defer stopWaiting()
	err := d.openCache()
	if err != nil {
		return err
	}
	h := &fuse.Handover{State: state.Mount, Files: state.Files[1:]}
	d.server, err = fuse.Resume(ctx, d.fuseConfig(), h, func() error {
		if stopWaiting(); ctx.Err() != nil {
			return ctx.Err()
		}
		return old.Ready()
	})
	return err
}

// abandon stops a resumed client without ending its session, which the old daemon needs.
func (d *Daemon) abandon() {
	if d.client != nil {
		ctx, cancel := context.WithTimeout(context.Background(), abandonTimeout)
		defer cancel()
		_, _ = d.client.Suspend(ctx) // It has changed nothing, and this process is about to exit.
		d.client = nil
	}
	d.closeResources()
}
