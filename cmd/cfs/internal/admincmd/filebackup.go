package admincmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs/internal/filebackup"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/cmd/internal/mountspec"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	repositoryHelp = `

REPOSITORY is restic's: a directory, or a location such as s3:s3.amazonaws.com/BUCKET. The password
comes from RESTIC_PASSWORD, RESTIC_PASSWORD_FILE or RESTIC_PASSWORD_COMMAND.`
	noLockHelp = "do not lock the repository, so that read access is enough"

	// progressLogInterval is the time between progress lines if there is no terminal.
	progressLogInterval = time.Minute
)

// fileBackupFlags holds the flags that the subcommands of "cfs backup" share.
type fileBackupFlags struct {
	*adminFlags
	program string
}

// NewFileBackup returns "cfs backup".
func NewFileBackup() *cobra.Command {
	cmd := &cobra.Command{Use: "backup", Short: "back up files to a bucket with restic, and restore them"}
	cmd.Long = `Back up files, volumes, quotas and snapshot schedules with restic 0.18 or later. Such a backup
survives the loss of the whole cluster. "cfs admin backup" copies only the metadata.` + repositoryHelp
	f := &fileBackupFlags{adminFlags: addAdminFlags(cmd, admin.Config{})}
	cmd.PersistentFlags().StringVar(&f.program, "restic", "restic", "the restic `PROGRAM`")
	cmd.AddCommand(f.create(), f.list(), f.restore(), f.verify())
	return cmd
}

// resticConfig reports progress in place on a terminal, and otherwise in occasional lines.
func (f *fileBackupFlags) resticConfig(cmd *cobra.Command, out cli.Output, location string) restic.Config {
	warn := func(text string) {
		out.Progress.Clear()
		_ = cli.PrintLines(cmd.ErrOrStderr(), text) // A broken log must not stop a backup.
	}
	logged, terminal := time.Now(), cli.Terminal(cmd.ErrOrStderr()) != nil
	var mu sync.Mutex
	lockedWarn := func(text string) {
		mu.Lock()
		defer mu.Unlock()
		warn(text)
	}
	return restic.Config{Program: f.program, Location: location, Warn: lockedWarn, Progress: func(text string) {
		mu.Lock()
		defer mu.Unlock()
		if terminal {
			out.Progress.Show("%s", text)
		} else if time.Since(logged) >= progressLogInterval {
			logged = time.Now()
			warn(text)
		}
	}}
}

// jobCommand returns a command that needs the cluster, and the repository in argument repoArg.
func (f *fileBackupFlags) jobCommand(use, short string, repoArg int, run func(*adminRun, *filebackup.Job) error) (cmd *cobra.Command) {
	cmd = f.command(use, short, 2, func(r *adminRun) error {
		location := os.Getenv("RESTIC_REPOSITORY")
		if repoArg < len(r.args) {
			location = r.args[repoArg]
		}
		if os.Geteuid() != 0 {
			return cfs.Errorf("", cfs.Permission, "run the command as root: it needs access to every file and its owner")
		}
		log := slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: slog.LevelWarn}))
		renewing, stop := context.WithCancel(r.ctx)
		defer stop()
		go clientcmd.KeepIdentity(renewing, r.store, func() []string { return r.config.Servers }, log)
		return run(r, &filebackup.Job{
			Admin: r.Client, Client: client.Config{Servers: r.config.Servers, TLS: r.config.TLS, Logger: log},
			ConnectTimeout: r.config.Timeout, Restic: f.resticConfig(cmd, r.Output, location),
		})
	})
	return cmd
}

// repositoryCommand returns a command that works without a cluster.
func (f *fileBackupFlags) repositoryCommand(name, short string, run func(context.Context, cli.Output, *restic.Repository, []filebackup.Backup) error) *cobra.Command {
	cmd := &cobra.Command{Use: name + " REPOSITORY", Short: short, Long: short + repositoryHelp, Args: cobra.ExactArgs(1)}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		out := cli.NewOutput(cmd, f.json)
		defer out.Progress.Clear()
		repo, err := restic.Open(cmd.Context(), f.resticConfig(cmd, out, args[0]))
		if err != nil {
			return err
		}
		list, err := filebackup.List(cmd.Context(), repo)
		if err != nil {
			return err
		}
		return run(cmd.Context(), out, repo, list)
	}
	return cmd
}

func (f *fileBackupFlags) create() *cobra.Command {
	var opt filebackup.CreateOptions
	maxHoles := limit{isBytes: true}
	cmd := f.jobCommand("create PATH [REPOSITORY]", "back up a snapshot of a directory", 1, func(r *adminRun, job *filebackup.Job) error {
		dir, err := r.clusterPath(r.args[0])
		if err != nil {
			return err
		}
		if local := restic.LocalDir(job.Restic.Location); job.Restic.Location != "" && local != "" && r.isInCluster(local) {
			return cfs.Errorf("", cfs.Invalid, "the repository %q is in a mount of this cluster, and would be lost with it", local)
		}
		opt.MaxHoleBytes = maxHoles.or(filebackup.DefaultMaxHoleBytes)
		b, err := job.Create(r.ctx, dir, opt)
		if err != nil {
			return err
		}
		text := fmt.Sprintf("Created backup %.8s of %q: %s (%s), %d unchanged; %s uploaded.",
			b.ID, b.Path, units.Count(b.Files, "file"), units.Format(b.Bytes), b.UnchangedFiles, units.Format(b.AddedBytes))
		if b.SkippedFiles > 0 {
			text += fmt.Sprintf(" Skipped %s.", units.Count(b.SkippedFiles, "file"))
		}
		text += describeLeftOut(b.LeftOut)
		if b.NewRepository {
			text += " The repository is new: keep its password outside the cluster."
		}
		return r.PrintLine(b, text)
	})
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 && os.Getenv("RESTIC_REPOSITORY") != "" {
			return nil
		}
		return cobra.ExactArgs(2)(cmd, args)
	}
	cmd.Long = `Back up a snapshot of a directory, with its volumes, quotas and snapshot schedules. A missing
repository is created. Only new and changed files are read. The backup is complete once its totals
match the snapshot's. REPOSITORY defaults to RESTIC_REPOSITORY.

An --exclude pattern that starts with a slash is a path in the cluster, and one that starts with
./ is relative to PATH. Any other matches at every depth. *, ? and [...] match within a name, and **
matches any number of directories.

With any --keep flag, this cluster's other backups of PATH are removed afterwards, except the last
one that holds a skipped file.` + pathHelp + repositoryHelp
	fl := cmd.Flags()
	fl.StringArrayVar(&opt.Exclude, "exclude", nil, "leave out the files and directories that match `PATTERN`; can be repeated")
	fl.Var(&maxHoles, "max-holes", `skip an owner's sparsest files until the rest have at most this many bytes of holes; 0 or "none" for no limit`+
		fmt.Sprintf(" (default %dGiB)", filebackup.DefaultMaxHoleBytes>>30))
	fl.UintVar(&opt.Keep.Last, "keep-last", 0, "keep the newest `N` backups")
	fl.UintVar(&opt.Keep.Daily, "keep-daily", 0, "keep the last backup of each of `N` days")
	fl.UintVar(&opt.Keep.Weekly, "keep-weekly", 0, "keep the last backup of each of `N` weeks")
	fl.UintVar(&opt.Keep.Monthly, "keep-monthly", 0, "keep the last backup of each of `N` months")
	return cmd
}

// isInCluster reports whether a local path lies in a mount, and the cluster may have the same file.
// That includes a paired site's mount, whose files replicate into the cluster.
func (r *adminRun) isInCluster(local string) bool {
	existing, _ := mountspec.SplitExisting(local)
	m, rel, found, _ := mountinfo.Containing(existing)
	if !found || !m.IsClaudeFS() {
		return false
	}
	_, err := r.matchingPath(existing, m, rel)
	return !errors.Is(err, cfs.WrongCluster) || r.checkMountsCluster(local, existing, m) == nil
}

func (f *fileBackupFlags) list() *cobra.Command {
	return f.repositoryCommand("list", "list the backups of all clusters", func(_ context.Context, out cli.Output, _ *restic.Repository, list []filebackup.Backup) error {
		titles := []string{"ID", "CREATED", "CLUSTER", "IDENTITY", "STATE", "FILES", "SKIPPED", "SIZE", "PATH"}
		return cli.PrintTable(out, "backups", list, titles, func(b filebackup.Backup) []any {
			state := "complete"
			if !b.Complete {
				state = "incomplete"
			}
			return []any{fmt.Sprintf("%.8s", b.ID), b.Created.Format(time.RFC3339), b.Cluster, fmt.Sprintf("%.8s", b.Identity), state, b.Files, b.SkippedFiles, units.Format(b.Bytes), b.Path}
		})
	})
}

// VerifiedRepository is the result of "cfs backup verify".
type VerifiedRepository struct {
	Backups     int  `json:"backups"` // complete ones
	ReadPercent uint `json:"read_percent"`
}

func (f *fileBackupFlags) verify() *cobra.Command {
	var percent uint
	var noLock bool
	cmd := f.repositoryCommand("verify", "download and check all backups", func(ctx context.Context, out cli.Output, repo *restic.Repository, list []filebackup.Backup) error {
		if percent < 1 || percent > 100 {
			return cli.Usage("--read-percent", "want 1 to 100")
		}
		if err := repo.Check(ctx, percent, noLock); err != nil {
			return err
		}
		complete := len(slices.DeleteFunc(list, func(b filebackup.Backup) bool { return !b.Complete }))
		if complete == 0 {
			return cfs.Errorf("", cfs.NotFound, "the repository has no complete backup")
		}
		return out.PrintLine(VerifiedRepository{complete, percent},
			fmt.Sprintf("No errors in %s; read %d%% of the data.", units.Count(complete, "complete backup"), percent))
	})
	cmd.Flags().UintVar(&percent, "read-percent", 100, "read a random `N` percent of the file data")
	cmd.Flags().BoolVar(&noLock, "no-lock", false, noLockHelp)
	return cmd
}

// fileBackupSummary returns the line for "cfs admin status".
func fileBackupSummary(b *admin.FileBackup) string {
	switch {
	case b == nil:
		return "unknown"
	case b.LastNS == 0:
		return "none"
	}
	return fmt.Sprintf("last %s, of %s", age(b.LastNS), b.Path)
}
