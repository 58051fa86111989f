package admincmd

import (
	"cmp"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// revokeCommand returns "cfs admin revoke".
func (f *adminFlags) revokeCommand() *cobra.Command {
	var opt admin.Options
	var descendants bool
	cmd := f.command("revoke KEYID", "permanently reject a key's certificates, close its connections and cancel its tokens", 1, func(r *adminRun) error {
		v := &revocation{run: r, key: r.args[0], Descendants: []admin.Identity{}, Revoked: []string{}}
		return v.execute(opt, descendants)
	})
	cmd.Flags().BoolVar(&opt.Force, "force", false, "revoke a server's key even if the server is not safe to stop")
	cmd.Flags().BoolVar(&descendants, "descendants", false, "also revoke the keys that came from this one, except your own and those of servers")
	return cmd
}

// revocation is one run of "cfs admin revoke", and its result.
type revocation struct {
	run *adminRun
	key string

	Text        string           `json:"text"`
	Revoked     []string         `json:"revoked_descendants"` // the result for each
	Descendants []admin.Identity `json:"descendants"`         // those that still work
}

func (v *revocation) execute(opt admin.Options, descendants bool) (err error) {
	revokesItself := v.ownKey() == v.key
	if revokesItself && descendants {
		return cli.Usage("--descendants", "the command would cut itself off: run it with another key, or as root on a server")
	}
	// The list comes first too, because the revoked key may be the one that reaches the cluster.
	if err := v.list(); err != nil {
		return err
	}
	if v.Text, err = v.run.RevokeWith(v.run.ctx, v.key, opt); err != nil {
		return err
	}
	if descendants {
		err = v.revokeDescendants()
	}
	return cmp.Or(v.print(), err)
}

func (v *revocation) ownKey() string {
	if v.run.store == nil || v.run.store.Identity() == nil {
		return ""
	}
	return v.run.store.Identity().Who.Key
}

func (v *revocation) list() error {
	all, err := v.run.Identities(v.run.ctx)
	if err == nil {
		v.Descendants = admin.Descendants(all, v.key, v.ownKey())
	}
	return err
}

// revokeDescendants repeats until none is left, because one can enrol further keys until it is
// revoked. It leaves servers to the administrator: their revocation stops them for good.
func (v *revocation) revokeDescendants() error {
	isServer := func(id admin.Identity) bool { return id.Node != 0 }
	for {
		if err := v.list(); err != nil {
			return err
		}
		machines := slices.DeleteFunc(slices.Clone(v.Descendants), isServer)
		if len(machines) == 0 {
			break
		}
		for _, id := range machines {
			text, err := v.run.Revoke(v.run.ctx, id.Key)
			if err != nil {
				return err
			}
			v.Revoked = append(v.Revoked, text)
			v.Descendants = slices.DeleteFunc(v.Descendants, func(other admin.Identity) bool { return other.Key == id.Key })
		}
	}
	if len(v.Descendants) > 0 {
		return cfs.Errorf("", cfs.Busy, "the keys of servers were not revoked: remove and revoke each server that you have not added")
	}
	return nil
}

func (v *revocation) print() error {
	return v.run.Print(v, func(w io.Writer) error {
		lines := append([]string{v.Text}, v.Revoked...)
		if len(v.Descendants) == 0 {
			return cli.PrintLines(w, lines...)
		}
		if err := cli.PrintLines(w, append(lines, "these keys came from it, and still work:")...); err != nil {
			return err
		}
		return printIdentities(v.run.Output, v.Descendants)
	})
}
