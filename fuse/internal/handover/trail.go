package handover

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// trailName has the boot, the mount, and the daemon's process ID and start.
	trailName = "losses-%s-%x-%d-%d"
	// maxTrailFiles bounds the logs in a directory, whose mounts may never be started again.
	maxTrailFiles = 1024
	// exitTimeout is how long a daemon that has just been killed may still hold its log's lock.
	exitTimeout = 3 * time.Second
	lockPoll    = 20 * time.Millisecond
)

// Trail passes the losses of a mount to the next one at the same place, whatever its transport.
//
// A recovery finds a Log by the mount's device number, which a new mount does not share. So a Trail
// gives each log a name by the cluster and the mount point, and the new daemon reads those whose
// daemons have exited. The names include the ID of the boot, so a reboot ends the losses.
//
// A nil Trail keeps nothing.
type Trail struct {
	dir, boot string
	mount     [16]byte
	own       string   // the name of this daemon's log, once it has one
	inherited []string // the names to remove then
}

// NewTrail returns the trail in dir of a mount point and a cluster's identity.
func NewTrail(dir, point string, cluster uint64) *Trail {
	// If it is unreadable, only a directory in memory ends the losses at a reboot.
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", cluster, point))
	return &Trail{dir: dir, boot: strings.ReplaceAll(strings.TrimSpace(string(boot)), "-", ""), mount: [16]byte(sum[:])}
}

// Abandoned returns the logs of the mount's daemons that have exited, and the errors of unreadable
// ones. The logs are removed once this daemon has its own. isDying reports whether a process is
// gone or about to be.
func (t *Trail) Abandoned(isDying func(pid uint32) bool) (logs []*Snapshot, err error) {
	if t == nil {
		return nil, nil
	}
	prefix := fmt.Sprintf("losses-%s-%x-", t.boot, t.mount)
	for _, name := range t.prune() {
		var pid uint32
		rest, ofMount := strings.CutPrefix(name, prefix)
		if _, err := fmt.Sscanf(rest, "%d-", &pid); err != nil || !ofMount {
			continue
		}
		// A live daemon may serve the same path in another mount namespace, or after a lazy unmount.
		path, deadline := filepath.Join(t.dir, name), time.Now().Add(exitTimeout)
		for isLocked(path) && isDying(pid) && time.Now().Before(deadline) {
			time.Sleep(lockPoll)
		}
		if isLocked(path) {
			continue
		}
		t.inherited = append(t.inherited, path)
		switch s, readErr := readLog(path); {
		case readErr == nil:
			logs = append(logs, s)
		case !errors.Is(readErr, os.ErrNotExist): // A daemon removes an empty log as it exits.
			err = errors.Join(err, fmt.Errorf("read %s: %w", path, readErr))
		}
	}
	return logs, err
}

// prune removes the logs of earlier boots, and the oldest beyond maxTrailFiles. It returns the
// names of the others.
func (t *Trail) prune() (names []string) {
	entries, _ := os.ReadDir(t.dir) // The first mount has yet to create it.
	var logs []os.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil && strings.HasPrefix(e.Name(), "losses-") {
			logs = append(logs, info)
		}
	}
	slices.SortFunc(logs, func(a, b os.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })
	for i, info := range logs {
		path := filepath.Join(t.dir, info.Name())
		isOutdated := !strings.HasPrefix(info.Name(), "losses-"+t.boot+"-") || i < len(logs)-maxTrailFiles
		if isOutdated && !isLocked(path) {
			_ = os.Remove(path) // Another mount may have been faster.
		} else if !strings.HasSuffix(path, ".new") {
			names = append(names, info.Name())
		}
	}
	return names
}

func isLocked(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) == unix.EWOULDBLOCK
}

func (t *Trail) newName() string {
	return filepath.Join(t.dir, fmt.Sprintf(trailName, t.boot, t.mount, os.Getpid(), time.Now().UnixNano()))
}

// CreateLog is like the function CreateLog, for a mount that cannot be recovered.
func (t *Trail) CreateLog(populate func(*Log)) (*Log, error) {
	l, err := createLog(t.newName(), nil, populate)
	if err == nil {
		t.replaceInherited(l.path)
	}
	return l, err
}

// Link adds the log of a recoverable mount, in case that no successor recovers it in time.
func (t *Trail) Link(l *Log) error {
	if t == nil {
		return nil
	}
	name := t.newName()
	if err := os.Link(l.path, name); err != nil {
		return err
	}
	t.replaceInherited(name)
	return nil
}

// replaceInherited removes the earlier logs, whose losses are in this daemon's log now.
func (t *Trail) replaceInherited(own string) {
	for _, path := range t.inherited {
		_ = os.Remove(path) // If it stays, the next mount reports its losses again.
	}
	t.own, t.inherited = own, nil
}

// End removes this daemon's log, unless a later mount must know its losses. If the mount has been
// handed over, the successor has them.
func (t *Trail) End(handedOver bool) error {
	if t == nil || t.own == "" {
		return nil
	}
	own := t.own
	t.own = ""
	if !handedOver {
		if s, err := readLog(own); err != nil || !s.IsEmpty() {
			return err
		}
	}
	return os.Remove(own)
}
