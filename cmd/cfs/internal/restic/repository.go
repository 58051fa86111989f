package restic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// minMinor is the minor number of the oldest supported release, 0.18.
const minMinor = 18

// Config configures a Repository. All fields are required.
type Config struct {
	Program  string // a path, or a name in PATH
	Location string // in the syntax of restic's --repo

	// The callbacks receive lines for people. They are never called concurrently.
	Progress, Warn func(string)
}

// Repository runs restic on one repository. It runs one command at a time.
type Repository struct {
	cfg Config
	env []string
}

// Open checks restic's version, and that it has a password. It does not access the repository.
func Open(ctx context.Context, cfg Config) (*Repository, error) {
	if cfg.Location == "" {
		return nil, cfs.Errorf("", cfs.Usage, "the repository is empty: want a directory, or a location such as s3:HOST/BUCKET")
	}
	remedy := fmt.Sprintf("install restic 0.%d or later, or name it with --restic", minMinor)
	program, err := exec.LookPath(cfg.Program)
	if err != nil {
		return nil, cfs.Errorf("", cfs.NotFound, "cannot run %q: %v; %s", cfg.Program, errors.Unwrap(err), remedy)
	}
	cfg.Program = absolute(program)
	r := &Repository{cfg: cfg, env: environment(cfg.Location)}
	major, minor := -1, -1
	err = r.run(ctx, "", func(line []byte) {
		_, _ = fmt.Sscanf(string(line), "restic %d.%d", &major, &minor) // The result is checked below.
	}, "version")
	switch {
	case err != nil:
		return nil, err
	case minor < 0:
		return nil, cfs.Errorf("", cfs.Unsupported, "%s does not report a restic version: %s", program, remedy)
	case major == 0 && minor < minMinor:
		return nil, cfs.Errorf("", cfs.Unsupported, "%s is version 0.%d, which is too old: %s", program, minor, remedy)
	case os.Getenv("RESTIC_PASSWORD")+os.Getenv("RESTIC_PASSWORD_FILE")+os.Getenv("RESTIC_PASSWORD_COMMAND") == "":
		return nil, cfs.Errorf("", cfs.Usage, "no repository password: set RESTIC_PASSWORD, RESTIC_PASSWORD_FILE or RESTIC_PASSWORD_COMMAND")
	}
	return r, nil
}

// LocalDir returns the absolute path of a repository in a local directory, or "" for a remote one.
func LocalDir(location string) string {
	dir, explicit := strings.CutPrefix(location, "local:")
	if scheme, _, ok := strings.Cut(dir, ":"); ok && !explicit && !strings.Contains(scheme, "/") {
		return ""
	}
	return absolute(dir)
}

// absolute returns path unchanged if the working directory is unknown.
func absolute(path string) string {
	abs, _ := filepath.Abs(path)
	return cmp.Or(abs, path)
}

// environment returns restic's environment. Its paths are absolute, because Backup runs restic in
// another directory. RESTIC_HOST is cleared because it would hide snapshots.
func environment(location string) []string {
	env := append(os.Environ(), "RESTIC_REPOSITORY="+cmp.Or(LocalDir(location), location),
		"RESTIC_REPOSITORY_FILE=", "RESTIC_HOST=", "RESTIC_PROGRESS_FPS=2")
	for _, name := range []string{"RESTIC_PASSWORD_FILE", "RESTIC_CACHE_DIR", "RESTIC_CACERT", "AWS_SHARED_CREDENTIALS_FILE", "TMPDIR"} {
		if path := os.Getenv(name); path != "" {
			env = append(env, name+"="+absolute(path))
		}
	}
	return env
}

// Init creates the repository.
func (r *Repository) Init(ctx context.Context) error {
	return r.run(ctx, "", func([]byte) {}, "init")
}

// Snapshot describes one backup.
type Snapshot struct {
	ID      string    `json:"id"`
	Time    time.Time `json:"time"`
	Host    string    `json:"hostname"`
	Tags    []string  `json:"tags"`
	Summary Summary   `json:"summary"`
}

// Summary holds the totals of a backup.
type Summary struct {
	SnapshotID string `json:"snapshot_id"` // set only by Backup
	Files      uint64 `json:"total_files_processed"`
	Unchanged  uint64 `json:"files_unmodified"`
	Bytes      uint64 `json:"total_bytes_processed"`
	AddedBytes uint64 `json:"data_added_packed"`
}

// Snapshots returns the snapshots that have a tag, oldest first. It needs only read access.
func (r *Repository) Snapshots(ctx context.Context, tag string) ([]Snapshot, error) {
	var list []Snapshot
	invalid := io.ErrUnexpectedEOF
	err := r.run(ctx, "", func(line []byte) {
		if line[0] == '[' {
			invalid = json.Unmarshal(line, &list)
		}
	}, "snapshots", "--json", "--no-lock", "--tag="+tag)
	if err == nil && invalid != nil {
		err = fmt.Errorf("invalid output of restic snapshots: %w", invalid)
	}
	slices.SortStableFunc(list, func(a, b Snapshot) int { return a.Time.Compare(b.Time) })
	return list, err
}

// Source says what to back up. The last snapshot with the same host and tags is the parent: restic
// skips a file whose size, mtime, ctime and inode number are the same there.
type Source struct {
	Dir   string
	Names []string // entries of Dir, which become the top level of the snapshot
	Host  string
	Tags  []string // without commas
}

// Backup creates a snapshot. With ErrIncomplete, the snapshot exists and the summary is valid.
func (r *Repository) Backup(ctx context.Context, src Source) (Summary, error) {
	var summary Summary
	args := []string{"backup", "--json", "--group-by=host,tags", "--host=" + src.Host, "--tag=" + strings.Join(src.Tags, ",")}
	err := r.runLocking(ctx, src.Dir, func(line []byte) {
		switch m := parseMessage(line); m.Type {
		case "status":
			r.progress("backing up", m.BytesDone, m.TotalBytes)
		case "summary":
			summary = m.Summary
		}
	}, append(args, src.Names...)...)
	if (err == nil || errors.Is(err, ErrIncomplete)) && summary.SnapshotID == "" {
		err = errors.New("restic backup reported no snapshot")
	}
	return summary, err
}

func (r *Repository) progress(activity string, done, total uint64) {
	total = max(total, done, 1) // The total grows while restic scans.
	r.cfg.Progress(fmt.Sprintf("%s: %s, %s of %s", activity, units.Percent(done, total), units.Format(done), units.Format(total)))
}

// Tag adds a tag to a snapshot, which changes its ID.
func (r *Repository) Tag(ctx context.Context, id, tag string) error {
	return r.runLocking(ctx, "", func([]byte) {}, "tag", "--add="+tag, id)
}

// Restore writes a snapshot into a directory. With noLock it needs only read access, but fails if
// the repository is pruned meanwhile.
func (r *Repository) Restore(ctx context.Context, id, dir string, noLock bool) error {
	return r.runLocking(ctx, "", func(line []byte) {
		if m := parseMessage(line); m.Type == "status" {
			r.progress("restoring", m.BytesRestored, m.TotalBytes)
		}
	}, "restore", "--json", "--sparse", fmt.Sprint("--no-lock=", noLock), "--target="+dir, id)
}

// Retention keeps the Last newest snapshots, and the newest of each of so many days, weeks and
// months that have any.
type Retention struct{ Last, Daily, Weekly, Monthly uint }

// Forget applies a nonzero retention to the snapshots that have all the tags, and frees their data.
// Snapshots with further tags are counted separately.
func (r *Repository) Forget(ctx context.Context, tags []string, keep Retention) error {
	return r.runLocking(ctx, "", r.textProgress("removing old backups"), "forget", "--prune", "--group-by=tags", "--tag="+strings.Join(tags, ","),
		fmt.Sprint("--keep-last=", keep.Last), fmt.Sprint("--keep-daily=", keep.Daily),
		fmt.Sprint("--keep-weekly=", keep.Weekly), fmt.Sprint("--keep-monthly=", keep.Monthly))
}

// Check verifies the repository's structure, and a random share of its data, from 1 to 100 percent.
func (r *Repository) Check(ctx context.Context, percent uint, noLock bool) error {
	return r.runLocking(ctx, "", r.textProgress("verifying"), "check", fmt.Sprint("--no-lock=", noLock), fmt.Sprintf("--read-data-subset=%d%%", percent))
}

// textProgress passes on the counters of a command that has no progress in JSON.
func (r *Repository) textProgress(activity string) func([]byte) {
	return func(line []byte) {
		if line[0] == '[' {
			r.cfg.Progress(activity + ": " + string(line))
		}
	}
}
