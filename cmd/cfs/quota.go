package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/mountctl"
)

// quotaLine is a line of "cfs quota".
type quotaLine struct {
	Kind  string `json:"kind"` // "user", "group" or "volume"
	Owner string `json:"owner,omitempty"`
	mountctl.Usage
}

// newQuotaCmd returns "cfs quota".
func newQuotaCmd() *cobra.Command {
	var user, group string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "quota [PATH]",
		Short: "show your usage and quotas in a volume",
		Long: `Shows the usage and the quotas of your user, your groups and the volume that PATH is in.
PATH is in a mount, and defaults to the current directory. Only root can ask about others.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			owners, err := quotaOwners(cmd.Context(), user, group)
			if err != nil {
				return err
			}
			lines, err := readQuotas(append(args, ".")[0], owners)
			if err != nil {
				return err
			}
			titles := []string{"KIND", "OWNER", "USED", "QUOTA", "INODES", "INODE QUOTA"}
			return cli.PrintTable(cli.NewOutput(cmd, asJSON), "quotas", lines, titles, func(l quotaLine) []any {
				return append([]any{l.Kind, cmp.Or(l.Owner, "-")}, cli.QuotaCells(l.UsedBytes, l.QuotaBytes, l.UsedInodes, l.QuotaInodes)...)
			})
		},
	}
	cmd.Flags().StringVar(&user, "user", "", "show this user, by name or number")
	cmd.Flags().StringVar(&group, "group", "", "show this group, by name or number")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as JSON")
	return cmd
}

// quotaOwners returns the owners that the flags name, or else those of this process.
func quotaOwners(ctx context.Context, user, group string) (owners []cfs.OwnerQuota, err error) {
	for kind, name := range []string{cfs.OwnerUser: user, cfs.OwnerGroup: group} {
		if o := (cfs.OwnerQuota{Kind: cfs.OwnerKind(kind)}); name != "" && err == nil {
			o.ID, err = cli.OwnerID(ctx, o.Kind, name)
			owners = append(owners, o)
		}
	}
	if owners != nil {
		return owners, err
	}
	owners = []cfs.OwnerQuota{{Kind: cfs.OwnerUser, ID: uint32(os.Geteuid())}}
	groups, err := os.Getgroups()
	for _, gid := range slices.Compact(slices.Sorted(slices.Values(append(groups, os.Getegid())))) {
		owners = append(owners, cfs.OwnerQuota{Kind: cfs.OwnerGroup, ID: uint32(gid)})
	}
	return owners, err
}

// openMountDir opens a directory in a mount, or the directory of a file.
func openMountDir(path string) (*os.File, error) {
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		path = filepath.Dir(path)
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if _, err := mountctl.ReadInfo(dir); err != nil {
		dir.Close()
		return nil, cfs.Errorf("", cfs.Invalid, "%q is not in a ClaudeFS mount", path)
	}
	return dir, nil
}

// readQuotas returns a line for each owner if the volume counts them, and one for the volume.
func readQuotas(path string, owners []cfs.OwnerQuota) (lines []quotaLine, _ error) {
	dir, err := openMountDir(path)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	var q mountctl.Quota
	for _, o := range owners {
		switch q, err = mountctl.ReadQuota(dir, o.Kind, o.ID); {
		case errors.Is(err, syscall.ENOTTY), errors.Is(err, syscall.EOPNOTSUPP):
			return nil, cfs.Errorf("", cfs.Unsupported, "the mount or its cluster is too old for user quotas: df shows the volume's quota")
		case errors.Is(err, syscall.EPERM):
			return nil, cfs.Errorf("", cfs.Permission, "only root can see the quota of %s %d, on a mount without the option idmap", o.Kind, o.ID)
		case errors.Is(err, syscall.ESTALE):
			return nil, cfs.Errorf("", cfs.NotFound, "%q is not in a volume that this mount can access", path)
		case err != nil:
			return nil, fmt.Errorf("read the quotas of %q: %w", path, err)
		case q.Counted:
			lines = append(lines, quotaLine{o.Kind.String(), fmt.Sprint(o.ID), q.Owner})
		}
	}
	return append(lines, quotaLine{Kind: "volume", Usage: q.Volume}), nil
}
