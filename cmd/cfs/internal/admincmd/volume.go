package admincmd

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

// pathCommand returns a command whose first argument is a PATH, which run gets as a cluster path.
func (f *adminFlags) pathCommand(use, short string, nargs int, run func(r *adminRun, dir string) error) *cobra.Command {
	cmd := f.command(use, short, nargs, func(r *adminRun) error {
		dir, err := r.optionalPath("")
		if err != nil {
			return err
		}
		return run(r, dir)
	})
	cmd.Long = short + pathHelp
	return cmd
}

// listCommand is like pathCommand, but the PATH is optional. Without one, run gets "".
func (f *adminFlags) listCommand(short string, run func(r *adminRun, dir string) error) *cobra.Command {
	cmd := f.pathCommand("list [PATH]", short, 0, run)
	cmd.Args = cobra.MaximumNArgs(1)
	return cmd
}

// limit is the value of a quota flag.
type limit struct {
	value   uint64
	set     bool
	isBytes bool
}

// Set implements pflag.Value.
func (l *limit) Set(text string) error {
	var size units.Bytes
	switch word := strings.ToLower(strings.TrimSpace(text)); {
	case word == "none" || word == "unlimited":
	case l.isBytes:
		if err := size.Set(text); err != nil {
			return err
		}
	default:
		count, err := parseCount(word)
		if err != nil {
			return fmt.Errorf(`invalid count %q: want a number such as 50000, 50k or 2M, or "none"`, text)
		}
		size = units.Bytes(count)
	}
	l.value, l.set = uint64(size), true
	return nil
}

// parseCount parses a whole number with an optional decimal suffix k, m or g.
func parseCount(text string) (uint64, error) {
	factor := uint64(1)
	for suffix, f := range map[string]uint64{"k": 1e3, "m": 1e6, "g": 1e9} {
		if digits, ok := strings.CutSuffix(text, suffix); ok && factor == 1 {
			text, factor = digits, f
		}
	}
	n, err := strconv.ParseUint(text, 10, 63)
	if err == nil && n > math.MaxInt64/factor {
		err = strconv.ErrRange
	}
	return n * factor, err
}

// String implements pflag.Value.
func (l *limit) String() string {
	if !l.set {
		return ""
	}
	return strconv.FormatUint(l.value, 10)
}

// Type implements pflag.Value.
func (l *limit) Type() string {
	if l.isBytes {
		return "size"
	}
	return "count"
}

// or returns the flag's value, or fallback if the flag was not given.
func (l *limit) or(fallback uint64) uint64 {
	if l.set {
		return l.value
	}
	return fallback
}

// volumeCommand returns "cfs admin volume".
func (f *adminFlags) volumeCommand() *cobra.Command {
	bytes, inodes, noWait, scratch := limit{isBytes: true}, limit{}, false, false
	create := f.pathCommand("create PATH", "make a directory a volume; a missing directory is created", 1, func(r *adminRun, dir string) error {
		spec := admin.VolumeSpec{Quota: cfs.Quota{Bytes: bytes.value, Inodes: inodes.value}, Scratch: scratch}
		return r.printVolume(r.CreateVolumeWith(r.ctx, dir, spec, r.withProgress(admin.Options{Wait: !noWait})))
	})
	create.Flags().BoolVar(&scratch, "scratch", false, "leave it out of the snapshots and file backups of the directories above it; it must be empty")
	set := f.pathCommand("set PATH", "change a volume's quota", 1, func(r *adminRun, dir string) error {
		if !bytes.set && !inodes.set {
			return cli.Usage("volume set", "give --quota-bytes, --quota-inodes or both")
		}
		v, err := r.Volume(r.ctx, dir)
		if err != nil {
			return err
		}
		return r.printVolume(r.SetQuota(r.ctx, dir, cfs.Quota{Bytes: bytes.or(v.QuotaBytes), Inodes: inodes.or(v.QuotaInodes)}))
	})
	remove := f.pathCommand("remove PATH", "make a volume an ordinary directory again; its files stay", 1, func(r *adminRun, dir string) error {
		return r.printVolume(r.RemoveVolume(r.ctx, dir, r.withProgress(admin.Options{Wait: !noWait})))
	})
	for _, c := range []*cobra.Command{create, set} {
		c.Flags().Var(&bytes, "quota-bytes", `limit on file data, such as 500GiB; 0 or "none" for no limit`)
		c.Flags().Var(&inodes, "quota-inodes", `limit on files and directories, such as 2M; 0 or "none" for no limit`)
	}
	for _, c := range []*cobra.Command{create, remove} {
		c.Flags().BoolVar(&noWait, "no-wait", false, "return while existing files are still being converted")
	}
	cmd := &cobra.Command{Use: "volume", Short: "manage volumes and their quotas"}
	cmd.AddCommand(create, f.listCommand("show the usage of all volumes, or of those at and below PATH", listVolumes), set, remove, f.purgeCommand())
	return cmd
}

func listVolumes(r *adminRun, dir string) error {
	if dir == "" {
		dir = "/"
	}
	volumes, err := r.Volumes(r.ctx, dir)
	if err != nil {
		return err
	}
	titles := []string{"PATH", "STATE", "USED", "QUOTA", "INODES", "INODE QUOTA", "SNAPSHOTS", "ID", "SCRATCH"}
	return cli.PrintTable(r.Output, "volumes", volumes, titles, func(v admin.Volume) []any {
		scratch := "-"
		if v.Scratch {
			scratch = "yes"
		}
		return slices.Concat([]any{v.Path, v.State}, cli.QuotaCells(v.UsedBytes, v.QuotaBytes, v.UsedInodes, v.QuotaInodes), []any{v.Snapshots, v.ID, scratch})
	})
}

func (r *adminRun) printVolume(v *admin.Volume, err error) error {
	if err != nil {
		return err
	}
	if v.State == "removed" {
		return r.PrintLine(v, fmt.Sprintf("%q is no longer a volume. Its files are unchanged.", v.Path))
	}
	bytes, inodes := units.Format(v.UsedBytes), units.Count(v.UsedInodes, "inode")
	if v.QuotaBytes != 0 {
		bytes += " of " + units.Format(v.QuotaBytes)
	}
	if v.QuotaInodes != 0 {
		inodes = fmt.Sprintf("%d of %s", v.UsedInodes, units.Count(v.QuotaInodes, "inode"))
	}
	kind := "Volume"
	if v.Scratch {
		kind = "Scratch volume"
	}
	return r.PrintLine(v, fmt.Sprintf("%s %q is %s, and uses %s and %s.", kind, v.Path, v.State, bytes, inodes))
}
