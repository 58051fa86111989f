package admincmd

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// grantFlags are the flags of "grant create" and "grant set".
type grantFlags struct {
	rw, ro     []string
	privileged bool
	rateFlags
}

// grantCommand returns "cfs admin grant".
func (f *adminFlags) grantCommand() *cobra.Command {
	var flags grantFlags
	var create, set *cobra.Command
	create = f.command("create NAME --rw PATH --ro PATH", "create a grant; its directories become volumes", 1, func(r *adminRun) error {
		g, err := flags.apply(r, admin.Grant{Name: r.args[0]})
		if err != nil {
			return err
		}
		g.Privileged = flags.chosenPrivilege(create)
		return r.printMessage(r.CreateGrant(r.ctx, g))
	})
	set = f.command("set NAME", "replace a grant's writable paths, read-only paths, privileges or rate limits", 1, func(r *adminRun) error {
		return flags.set(r, flags.chosenPrivilege(set))
	})
	for _, c := range []*cobra.Command{create, set} {
		c.Long = c.Short + pathHelp
		c.Flags().StringArrayVar(&flags.rw, "rw", nil, "a `PATH` to read and write, or \"none\"; can be repeated")
		c.Flags().StringArrayVar(&flags.ro, "ro", nil, "a `PATH` to read, or \"none\"; can be repeated")
		c.Flags().BoolVar(&flags.privileged, "privileged", false, "allow device nodes, file capabilities, and set-ID files of ID 0")
		flags.add(c)
	}
	list := f.command("list", "list the grants", 0, func(r *adminRun) error {
		grants, err := r.Grants(r.ctx)
		if err != nil {
			return err
		}
		return cli.PrintTable(r.Output, "grants", grants, []string{"GRANT", "READ-WRITE", "READ-ONLY", "OPS/S", "BYTES/S", "PRIVILEGED"}, func(g admin.Grant) []any {
			privileged := "no"
			if *g.Privileged {
				privileged = "yes"
			}
			cells := append([]any{g.Name, cmp.Or(strings.Join(g.ReadWrite, ", "), "-"), cmp.Or(strings.Join(g.ReadOnly, ", "), "-")}, rateCells(g.Limit)...)
			return append(cells, privileged)
		})
	})
	remove := f.command("remove NAME", "remove a grant and its tokens, and cut its clients off; the files stay", 1, func(r *adminRun) error {
		return r.printMessage(r.RemoveGrant(r.ctx, r.args[0]))
	})
	cmd := &cobra.Command{Use: "grant", Short: "confine clients to some volumes"}
	cmd.AddCommand(create, list, set, remove)
	return cmd
}

// chosenPrivilege returns the value of --privileged, or nil if it was not given.
func (f *grantFlags) chosenPrivilege(cmd *cobra.Command) *bool {
	if !cmd.Flags().Changed("privileged") {
		return nil
	}
	return &f.privileged
}

func (f *grantFlags) set(r *adminRun, privileged *bool) error {
	if f.rw == nil && f.ro == nil && privileged == nil && !f.given() {
		return cli.Usage("grant set", "give --rw, --ro, --privileged, --limit-ops or --limit-bytes")
	}
	grants, err := r.Grants(r.ctx)
	i := slices.IndexFunc(grants, func(g admin.Grant) bool { return g.Name == r.args[0] })
	if err != nil || i < 0 {
		return cmp.Or[error](err, cfs.Errorf("", cfs.NotFound, `there is no grant %q: see "cfs admin grant list"`, r.args[0]))
	}
	g := admin.Grant{Name: r.args[0], Limit: f.or(grants[i].Limit)}
	if f.rw != nil || f.ro != nil {
		if g, err = f.apply(r, grants[i]); err != nil {
			return err
		}
	}
	g.Privileged = privileged
	return r.printMessage(r.SetGrant(r.ctx, g))
}

// apply returns g with the lists and limits that were given. A path leaves the list that was not.
func (f *grantFlags) apply(r *adminRun, g admin.Grant) (admin.Grant, error) {
	rw, rwErr := grantPaths(r, f.rw)
	ro, roErr := grantPaths(r, f.ro)
	if f.rw == nil {
		rw = slices.DeleteFunc(g.ReadWrite, func(dir string) bool { return slices.Contains(ro, dir) })
	} else if f.ro == nil {
		ro = slices.DeleteFunc(g.ReadOnly, func(dir string) bool { return slices.Contains(rw, dir) })
	}
	if err := cmp.Or(rwErr, roErr); err != nil || len(rw)+len(ro) == 0 {
		return g, cmp.Or(err, cli.Usage("grant", "want at least one path in --rw or --ro"))
	}
	r.showProgress(admin.Progress{Text: "checking the files, and separating their data from that of other volumes"})
	return admin.Grant{Name: g.Name, ReadWrite: rw, ReadOnly: ro, Limit: f.or(g.Limit)}, nil
}

func grantPaths(r *adminRun, args []string) (dirs []string, _ error) {
	for _, arg := range args {
		if arg == "none" {
			continue
		}
		dir, err := r.clusterPath(arg)
		if err != nil {
			return nil, err
		}
		dirs = append(dirs, dir)
	}
	return dirs, nil
}
