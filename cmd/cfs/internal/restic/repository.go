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

const (
	// minMinor is the minor number of the oldest supported release, 0.18.
	minMinor = 18
	// deviceFeature makes restic store st_dev only for hard links. That number differs between FUSE
	// mounts, so restic would upload every directory again.
	deviceFeature = "device-id-for-hardlinks"
	// readConcurrency is the default number of files that a backup reads at once. restic's own, 2,
	// suits a local disk.
	readConcurrency = "8"
)

// Config configures a Repository. All fields are required.
type Config struct {
	Program  string // a path, or a name in PATH
	Location string // in the syntax of restic's --repo

	// The callbacks receive lines for people. They are called concurrently only during Mount.
	Progress, Warn func(string)
}

// Repository runs restic on one repository. It runs one command at a time.
type Repository struct {
	cfg Config
	env []string
	// failed, if set, receives the items that the running command reports errors for.
	failed func(item string)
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
	return r, r.enableFeature(ctx, deviceFeature)
}

// enableFeature turns a feature on, unless the user has set it. restic refuses to run with a
// feature that it no longer has.
func (r *Repository) enableFeature(ctx context.Context, name string) error {
	configured := os.Getenv("RESTIC_FEATURES")
	if strings.Contains(configured, name) {
		return nil
	}
	known := false
	err := r.run(ctx, "", func(line []byte) {
		fields := strings.Fields(string(line))
		known = known || len(fields) > 1 && fields[0] == name && (fields[1] == "alpha" || fields[1] == "beta")
	}, "features")
	if known {
		r.env = append(r.env, "RESTIC_FEATURES="+strings.TrimPrefix(configured+","+name, ","))
	}
	return err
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
		"RESTIC_REPOSITORY_FILE=", "RESTIC_HOST=", "RESTIC_PROGRESS_FPS=2",
		"RESTIC_READ_CONCURRENCY="+cmp.Or(os.Getenv("RESTIC_READ_CONCURRENCY"), readConcurrency))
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
	ID       string    `json:"id"`
	Original string    `json:"original"` // its first ID, if its tags have changed
	Time     time.Time `json:"time"`
	Host     string    `json:"hostname"`
	Tags     []string  `json:"tags"`
	Summary  Summary   `json:"summary"`
}

// Summary holds the totals of a backup. Each name of a regular file counts as a file.
type Summary struct {
	SnapshotID    string `json:"snapshot_id"` // set only by Backup
	Files         uint64 `json:"total_files_processed"`
	Unchanged     uint64 `json:"files_unmodified"`
	Bytes         uint64 `json:"total_bytes_processed"`
	AddedBytes    uint64 `json:"data_added_packed"`
	NewDirs       uint64 `json:"dirs_new"`
	ChangedDirs   uint64 `json:"dirs_changed"`
	UnchangedDirs uint64 `json:"dirs_unmodified"`
}

// Dirs returns the number of directories.
func (s Summary) Dirs() uint64 { return s.NewDirs + s.ChangedDirs + s.UnchangedDirs }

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

// Source says what to back up.
type Source struct {
	Dir   string
	Names []string // entries of Dir, which become the top level of the snapshot
	Host  string
	Tags  []string  // without commas
	Time  time.Time // of the snapshot, to the second; zero for restic's clock
	// Parent is the ID of a snapshot, or empty. restic does not read a file whose size, mtime, ctime
	// and inode number are the same there.
	Parent      string
	ExcludeFile string // the path of a PatternFile, or empty
	TotalBytes  uint64 // for progress reports
	// Failed, if set, receives the path of each file that restic could not save, relative to Dir.
	Failed func(path string)
}

// Backup creates a snapshot. With ErrIncomplete, the snapshot exists and the summary is valid.
func (r *Repository) Backup(ctx context.Context, src Source) (Summary, error) {
	var summary Summary
	args := []string{"backup", "--json", "--no-scan", "--host=" + src.Host, "--tag=" + strings.Join(src.Tags, ",")}
	if src.Parent != "" {
		args = append(args, "--parent="+src.Parent)
	} else {
		args = append(args, "--force")
	}
	if !src.Time.IsZero() {
		args = append(args, "--time="+src.Time.Local().Format(time.DateTime))
	}
	if src.ExcludeFile != "" {
		args = append(args, "--exclude-file="+src.ExcludeFile)
	}
	if src.Failed != nil {
		r.failed = func(item string) { src.Failed(strings.TrimPrefix(item, src.Dir+"/")) }
		defer func() { r.failed = nil }()
	}
	err := r.runLocking(ctx, src.Dir, func(line []byte) {
		switch m := parseMessage(line); m.Type {
		case "status":
			r.progress("backing up", m.BytesDone, max(m.TotalBytes, src.TotalBytes))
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
	total = max(total, done, 1)
	r.cfg.Progress(fmt.Sprintf("%s: %s, %s of %s", activity, units.Percent(done, total), units.Format(done), units.Format(total)))
}

// Retag removes a tag from a snapshot and adds others. The result is a new snapshot, whose Original
// is id. An append-only repository keeps both. restic reports success even if it changed nothing.
func (r *Repository) Retag(ctx context.Context, id, remove string, add []string) error {
	return r.runWaiting(ctx, retagLockTimeout, "", func([]byte) {}, "tag", "--remove="+remove, "--add="+strings.Join(add, ","), id)
}

// ReadFile returns a file of a snapshot. The file must be text of up to maxBytes, and loses its
// blank lines and its indentation.
func (r *Repository) ReadFile(ctx context.Context, id, path string, maxBytes int) ([]byte, error) {
	var text []byte
	err := r.run(ctx, "", func(line []byte) {
		if len(text) <= maxBytes {
			text = append(append(text, line...), '\n')
		}
	}, "dump", "--quiet", "--no-lock", id, path)
	if err == nil && len(text) > maxBytes {
		err = fmt.Errorf("%s of snapshot %.8s exceeds %d bytes", path, id, maxBytes)
	}
	return text, err
}

// HasFiles reports for each absolute path whether it is a regular file in a snapshot. It does not
// distinguish the invalid bytes in names that are not UTF-8.
func (r *Repository) HasFiles(ctx context.Context, id string, paths []string) ([]bool, error) {
	found := map[string]bool{}
	for rest := paths; len(rest) > 0; {
		args := []string{"ls", "--json", "--no-lock", id}
		for size := 0; len(rest) > 0 && size < maxArgumentBytes; rest = rest[1:] {
			args, size = append(args, rest[0]), size+len(rest[0])
		}
		err := r.run(ctx, "", func(line []byte) {
			var node struct{ Path, Type string }
			if json.Unmarshal(line, &node) == nil && node.Type == "file" {
				found[node.Path] = true
			}
		}, args...)
		if err != nil {
			return nil, err
		}
	}
	has := make([]bool, len(paths))
	for i, path := range paths {
		has[i] = found[JSONName(path)]
	}
	return has, nil
}

// Destination says where to restore a snapshot, and how.
type Destination struct {
	Dir         string
	IncludeFile string // the path of a PatternFile, or empty for all files
	Delete      bool   // remove the files in Dir that the snapshot lacks
	// KeepExisting restores only the files that Dir lacks, and the attributes of directories.
	KeepExisting bool
	// NoLock makes read access enough, but the restore fails if the repository is pruned meanwhile.
	NoLock bool
	// Failed, if set, receives the path in the snapshot of each file that restic could not restore, in
	// the form that JSONName returns.
	Failed func(path string)
}

// Restore writes a snapshot into a directory. It removes and rewrites existing files in place. It
// returns ErrFilesFailed if restic has restored all files but those that it has reported.
func (r *Repository) Restore(ctx context.Context, id string, to Destination) error {
	args := []string{"restore", "--json", "--sparse", fmt.Sprint("--no-lock=", to.NoLock), fmt.Sprint("--delete=", to.Delete), "--target=" + to.Dir, id}
	if to.IncludeFile != "" {
		args = append(args, "--include-file="+to.IncludeFile)
	}
	if to.KeepExisting {
		args = append(args, "--overwrite=never")
	}
	reported := 0
	r.failed = func(item string) {
		reported++
		if to.Failed != nil {
			to.Failed(item)
		}
	}
	defer func() { r.failed = nil }()
	err := r.runLocking(ctx, "", func(line []byte) {
		if m := parseMessage(line); m.Type == "status" {
			r.progress("restoring", m.BytesRestored, m.TotalBytes)
		}
	}, args...)
	// restic has no exit status for this. It gives the number only after it has finished.
	if err != nil && strings.HasSuffix(err.Error(), fmt.Sprintf("There were %d errors", reported)) {
		return ErrFilesFailed
	}
	return err
}

// Forget removes snapshots, and frees their data.
func (r *Repository) Forget(ctx context.Context, ids []string) error {
	const idBytes = 64
	for batch := range slices.Chunk(ids, maxArgumentBytes/idBytes) {
		if err := r.runLocking(ctx, "", func([]byte) {}, append([]string{"forget"}, batch...)...); err != nil {
			return err
		}
	}
	return r.runLocking(ctx, "", r.textProgress("removing old backups"), "prune")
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
