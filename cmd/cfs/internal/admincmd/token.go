package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/pki"
)

// defaultTokenTTL is the default lifetime of a token.
const defaultTokenTTL = time.Hour

// tokenCommand returns "cfs admin token".
func (f *adminFlags) tokenCommand() *cobra.Command {
	var roleName string
	var ttl time.Duration
	var opt admin.TokenOptions
	var create *cobra.Command
	create = f.command("create --role storage|client|gateway|admin|monitor | --grant NAME", "create a token for machines to enrol with; it is shown only once", 0, func(r *adminRun) error {
		switch {
		case opt.Grant == "" && create.Flags().Changed("grant"): // It must not mean full access.
			return cli.Usage("--grant", "the name is empty")
		case opt.Grant == "" && roleName == "":
			return cli.Usage("--role", "required, unless --grant is given")
		case opt.Service == "" && create.Flags().Changed("service"):
			return cli.Usage("--service", "the name is empty")
		case opt.Uses == 0:
			return cli.Usage("--uses", "want at least 1")
		}
		role := pki.ParseRole(cmp.Or(roleName, cfs.RoleClient.String()))
		if role == cfs.RoleNone {
			return cli.Usage("--role", "invalid role %q: want storage, client, gateway, admin or monitor", roleName)
		}
		if ttl < time.Millisecond {
			return cli.Usage("--ttl", "want a positive duration")
		}
		token, err := r.CreateTokenWith(r.ctx, role, ttl, opt)
		if err != nil {
			return err
		}
		return r.PrintLine(token, token.Token)
	})
	create.Flags().StringVar(&roleName, "role", "", "the machine's role: storage (a server), client (mounts), gateway (NFS, S3), admin, or monitor (status and metrics only)")
	create.Flags().DurationVar(&ttl, "ttl", defaultTokenTTL, "time until the token expires")
	create.Flags().StringVar(&opt.Grant, "grant", "", "confine the machines to this grant; implies --role client")
	create.Flags().Uint32Var(&opt.Uses, "uses", 1, "number of machines that can enrol")
	create.Flags().StringVar(&opt.Label, "label", "", `a note for "token list"`)
	create.Flags().StringVar(&opt.Service, "service", "", `let the gateways take this NFS service, with "cfs nfs --service"; needs --role gateway`)
	list := f.command("list", "list the tokens that have uses left", 0, func(r *adminRun) error {
		tokens, err := r.Tokens(r.ctx)
		if err != nil {
			return err
		}
		return cli.PrintTable(r.Output, "tokens", tokens, []string{"TOKEN", "ROLE", "EXPIRES", "USES LEFT", "GRANT", "LABEL", "CREATED BY"}, func(t admin.Token) []any {
			return []any{t.ID, roleText(t.Role, t.Service), t.Expires.Format(time.RFC3339), t.Uses, cmp.Or(t.Grant, "-"), cmp.Or(t.Label, "-"), cmp.Or(t.CreatedBy, "-")}
		})
	})
	remove := f.command("remove ID", "delete a token; enrolled machines keep their access", 1, func(r *adminRun) error {
		return r.printMessage(r.RemoveToken(r.ctx, r.args[0]))
	})
	cmd := &cobra.Command{Use: "token", Short: "manage the tokens that machines exchange for certificates"}
	cmd.AddCommand(create, list, remove)
	return cmd
}

// roleText adds a gateway's service to its role.
func roleText(role, service string) string {
	if service == "" {
		return role
	}
	return role + ":" + service
}

// identityCommand returns "cfs admin identity".
func (f *adminFlags) identityCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "identity", Short: "show the keys that machines have enrolled"}
	cmd.AddCommand(f.command("list", "list the enrolled keys, including revoked ones", 0, func(r *adminRun) error {
		identities, err := r.Identities(r.ctx)
		if err != nil {
			return err
		}
		return printIdentities(r.Output, identities)
	}))
	return cmd
}

func printIdentities(out cli.Output, identities []admin.Identity) error {
	titles := []string{"KEY", "ROLE", "NODE", "NAME", "ENROLLED", "REVOKED", "GRANT", "ENROLLED BY"}
	return cli.PrintTable(out, "identities", identities, titles, func(id admin.Identity) []any {
		node, revoked := "-", "no"
		if id.Node != 0 {
			node = fmt.Sprint(id.Node)
		}
		if id.Revoked {
			revoked = "revoked"
		}
		return []any{id.Key, roleText(id.Role, id.Service), node, id.Name, id.Enrolled.Format(time.RFC3339), revoked,
			cmp.Or(id.Grant, "-"), cmp.Or(id.EnrolledBy, "-")}
	})
}

// enrolCommand returns "cfs admin enrol".
func (f *adminFlags) enrolCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "enrol [--token TOKEN]", Short: "get a certificate for this machine, or renew it if no token is given", Args: cobra.NoArgs}
	cmd.RunE = func(c *cobra.Command, _ []string) error {
		// The default directory is an administrator's, whose certificate a mistaken token must not
		// replace.
		f.identity.Enrolled, f.identity.Replace = true, f.identity.Dir != "" || f.identity.TokenRole() == cfs.RoleAdmin
		before := f.identity.Certificates()
		servers, store, err := f.openIdentity(c.Context()) // It enrols if there is a token.
		switch {
		case err != nil:
			return err
		case store == nil:
			return cli.Usage("--token", "required, because this machine has no certificate to renew")
		case f.identity.Token == "":
			if err := f.renew(c.Context(), servers, store); err != nil {
				return clientcmd.ExplainDial(err)
			}
		case slices.ContainsFunc(before, store.Identity().Cert.Equal):
			c.PrintErrf("warning: the token was not used, because %s has a valid %v certificate; "+
				"pass another --identity-dir, or delete that directory\n",
				store.Dir(), store.Identity().Who.Role)
		}
		id := store.Identity()
		role, expires := id.Who.Role.String(), id.Cert.NotAfter.UTC().Format(time.RFC3339)
		if f.json {
			return cli.PrintJSON(c.OutOrStdout(), map[string]string{
				"role": role, "key": id.Who.Key, "cluster_id": id.Who.ClusterID, "expires": expires, "identity_dir": store.Dir(),
			})
		}
		return cli.PrintLines(c.OutOrStdout(),
			fmt.Sprintf("%s certificate for cluster %s is in %s (key %s, expires %s)", role, id.Who.ClusterID, store.Dir(), id.Who.Key, expires))
	}
	f.identity.AddToken(cmd.Flags())
	return cmd
}

// renew renews the certificate in store. A unix socket does not carry the certificate that proves
// the right to renew, so a request that is denied there is repeated over the network.
func (f *adminFlags) renew(ctx context.Context, servers []string, store *pki.Store) error {
	request := func(servers []string) error {
		ctx, cancel := context.WithTimeout(ctx, f.config.Timeout)
		defer cancel()
		return identity.Enrol(ctx, identity.Enrolment{Store: store, Servers: servers, Name: pki.ThisMachine()})
	}
	isSocket := func(addr string) bool { return strings.HasPrefix(addr, "unix:") }
	if err := request(servers); cfs.KindOf(err) != cfs.Denied || !slices.ContainsFunc(servers, isSocket) {
		return err
	}
	client, err := admin.New(f.clientConfig(servers, store))
	if err != nil {
		return err
	}
	defer client.Close()
	addrs, err := client.ServerAddrs(ctx)
	if err != nil {
		return err
	}
	return request(addrs)
}
