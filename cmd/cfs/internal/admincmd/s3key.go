package admincmd

import (
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// S3Key is an access key as --json shows it.
type S3Key struct {
	ID      string    `json:"access_key_id"`
	Secret  string    `json:"secret_access_key,omitempty"`
	Name    string    `json:"name"`
	UID     uint32    `json:"uid"`
	GIDs    []uint32  `json:"gids"` // the primary group first
	Created time.Time `json:"created"`
}

func newS3Key(k cfs.AccessKey) S3Key {
	return S3Key{
		ID: k.ID, Secret: k.Secret, Name: k.Name, UID: k.UID, GIDs: append([]uint32{k.GID}, k.Groups...),
		Created: time.Unix(0, k.CreatedNS).UTC().Truncate(time.Second),
	}
}

// s3KeyCommand returns "cfs admin s3key".
func (f *adminFlags) s3KeyCommand() *cobra.Command {
	list := f.command("list", "list the access keys, without their secrets", 0, func(r *adminRun) error {
		keys, err := r.AccessKeys(r.ctx)
		if err != nil {
			return err
		}
		rows := make([]S3Key, len(keys))
		for i, k := range keys {
			rows[i] = newS3Key(k)
		}
		return cli.PrintTable(r.Output, "keys", rows, []string{"ACCESS KEY", "UID", "GIDS", "CREATED", "NAME"}, func(k S3Key) []any {
			gids := make([]string, len(k.GIDs))
			for i, gid := range k.GIDs {
				gids[i] = strconv.FormatUint(uint64(gid), 10)
			}
			return []any{k.ID, k.UID, strings.Join(gids, ","), k.Created.Format(time.RFC3339), k.Name}
		})
	})
	remove := f.command("remove ID", "delete an access key; gateways reject it within seconds", 1, func(r *adminRun) error {
		return r.printMessage("removed access key "+r.args[0], r.RemoveAccessKey(r.ctx, r.args[0]))
	})
	cmd := &cobra.Command{Use: "s3key", Short: "manage the access keys of the S3 gateways"}
	cmd.AddCommand(f.s3KeyCreateCommand(), list, remove)
	return cmd
}

func (f *adminFlags) s3KeyCreateCommand() *cobra.Command {
	var name, uid string
	var gids []string
	cmd := f.command("create --uid UID --gid GID[,GID...]", "create an access key for a user; its secret is shown only once", 0, func(r *adminRun) error {
		users, err := parseIDs("--uid", []string{uid})
		if err != nil {
			return err
		}
		groups, err := parseIDs("--gid", gids)
		if err != nil {
			return err
		}
		k, err := r.CreateAccessKey(r.ctx, cfs.AccessKey{Name: name, UID: users[0], GID: groups[0], Groups: groups[1:]})
		if err != nil {
			return err
		}
		return r.Print(newS3Key(k), func(w io.Writer) error {
			return cli.PrintLines(w, "AWS_ACCESS_KEY_ID="+k.ID, "AWS_SECRET_ACCESS_KEY="+k.Secret)
		})
	})
	cmd.Flags().StringVar(&uid, "uid", "", "numeric ID of the user that requests act as")
	cmd.Flags().StringSliceVar(&gids, "gid", nil, "numeric IDs of the user's groups, the primary group first")
	cmd.Flags().StringVar(&name, "name", "", "a description, shown by list")
	_ = cmd.MarkFlagRequired("uid") // It fails only for an unknown flag.
	_ = cmd.MarkFlagRequired("gid")
	return cmd
}

// parseIDs parses one or more numeric user or group IDs.
func parseIDs(flag string, values []string) ([]uint32, error) {
	if len(values) == 0 {
		return nil, cli.Usage(flag, "want at least one ID")
	}
	ids := make([]uint32, len(values))
	for i, v := range values {
		id, err := strconv.ParseUint(v, 10, 32)
		if err != nil || id == math.MaxUint32 {
			return nil, cli.Usage(flag, "invalid ID %q: want a number from 0 to %d", v, uint32(math.MaxUint32-1))
		}
		ids[i] = uint32(id)
	}
	return ids, nil
}
