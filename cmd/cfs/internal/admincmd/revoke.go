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
		v := &Revocation{run: r, RevokedKey: RevokedKey{Key: r.args[0]}, Revoked: []RevokedKey{}}
		return v.execute(opt, descendants)
	})
	cmd.Flags().BoolVar(&opt.Force, "force", false, "revoke a server's key even if the server is not safe to stop")
	cmd.Flags().BoolVar(&descendants, "descendants", false, "also revoke the keys that came from this one, except for servers, your own, and what came from your own")
	return cmd
}

// RevokedKey is the result for one key.
type RevokedKey struct {
	Key    string        `json:"key"`
	Text   string        `json:"text"`
	Tokens []admin.Token `json:"cancelled_tokens"`
}

// Revocation is one run of "cfs admin revoke", and its result.
type Revocation struct {
	run        *adminRun
	identities []admin.Identity
	tokens     []admin.Token

	RevokedKey
	Revoked []RevokedKey `json:"revoked_descendants"`
	// These keys still work.
	Descendants []admin.Identity `json:"descendants"`
	Unknown     []admin.Identity `json:"possible_descendants"`
}

func (v *Revocation) execute(opt admin.Options, descendants bool) (err error) {
	if descendants && v.ownKey() == v.Key {
		return cli.Usage("--descendants", "the command would cut itself off: run it with another key, or on another server")
	}
	// The lists come first, because the revoked key may be the one that reaches the cluster.
	if err := v.list(); err != nil {
		return err
	}
	if v.RevokedKey, err = v.revoke(v.Key, opt); err != nil {
		return err
	}
	if descendants {
		err = v.revokeDescendants()
	}
	v.Descendants, v.Unknown = admin.Descendants(v.identities, v.Key, ""), admin.PossibleDescendants(v.identities, v.Key)
	return cmp.Or(v.run.Print(v, v.write), err)
}

func (v *Revocation) ownKey() string {
	if v.run.store == nil || v.run.store.Identity() == nil {
		return ""
	}
	return v.run.store.Identity().Who.Key
}

func (v *Revocation) list() error {
	identities, err := v.run.Identities(v.run.ctx)
	if err == nil {
		v.identities = identities
		v.tokens, err = v.run.Tokens(v.run.ctx)
	}
	return err
}

func (v *Revocation) revoke(key string, opt admin.Options) (RevokedKey, error) {
	text, err := v.run.RevokeWith(v.run.ctx, key, opt)
	byOther := func(t admin.Token) bool { return t.CreatedBy != key }
	return RevokedKey{key, text, slices.DeleteFunc(slices.Clone(v.tokens), byOther)}, err
}

// revokeDescendants repeats until none is left, because one can enrol further keys until it is
// revoked. It leaves servers to the administrator: their revocation stops them for good.
func (v *Revocation) revokeDescendants() error {
	isServer := func(id admin.Identity) bool { return id.Node != 0 }
	for {
		if err := v.list(); err != nil {
			return err
		}
		left := admin.Descendants(v.identities, v.Key, v.ownKey())
		machines := slices.DeleteFunc(slices.Clone(left), isServer)
		switch {
		case len(left) == 0:
			return nil
		case len(machines) == 0:
			return cfs.Errorf("", cfs.Busy, "the keys of servers were not revoked: remove and revoke each server that you have not added")
		}
		for _, id := range machines {
			revoked, err := v.revoke(id.Key, admin.Options{})
			if err != nil {
				return err
			}
			v.Revoked = append(v.Revoked, revoked)
		}
	}
}

func (v *Revocation) write(w io.Writer) error {
	lines := []string{v.Text}
	for _, other := range v.Revoked {
		lines = append(lines, other.Text)
	}
	table := func(title string, keys []admin.Identity) error {
		if len(keys) == 0 {
			return nil
		}
		return cmp.Or(cli.PrintLines(w, title), printIdentities(v.run.Output, keys))
	}
	return cmp.Or(cli.PrintLines(w, lines...), table("these keys came from it, and still work:", v.Descendants),
		table("these keys may have come from it, because their origin is not recorded; they still work:", v.Unknown))
}
