package main

import (
	"cmp"
	"context"
	"fmt"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/mgmt"
)

const (
	// nobodyID is the user and the group that own no files.
	nobodyID = "65534"
	// loginTTL is the lifetime of the token in a login URL.
	loginTTL = 12 * time.Hour
)

// apiTokenFlags describe a new token.
type apiTokenFlags struct {
	role, user string
	gids       []string
	ttl        time.Duration
}

func (f *apiTokenFlags) add(fl *pflag.FlagSet, role string, ttl time.Duration) {
	fl.StringVar(&f.role, "role", role, "admin or read-only")
	fl.StringVar(&f.user, "uid", "", "number or name of the `USER` whose files the token shows (default: 0 for admin, else "+nobodyID+")")
	fl.StringSliceVar(&f.gids, "gids", nil, "numbers of the user's groups (default: from this machine's user database, else "+nobodyID+")")
	fl.DurationVar(&f.ttl, "ttl", ttl, "time until the token expires")
}

func (f *apiTokenFlags) create(r *mgmtRun, name string) (mgmt.Token, error) {
	t := mgmt.Token{Name: name, Role: f.role}
	owner, known := map[string]string{mgmt.RoleAdmin: "0", mgmt.RoleReadOnly: nobodyID}[f.role]
	switch {
	case !known:
		return t, cli.Usage("--role", "invalid role %q: want admin or read-only", f.role)
	case f.ttl <= 0:
		return t, cli.Usage("--ttl", "want a positive duration")
	}
	uid, gids, err := lookUpUser(r.ctx, cmp.Or(f.user, owner))
	if err != nil {
		return t, err
	}
	if t.UID = uid; len(f.gids) > 0 {
		gids = f.gids
	}
	for _, text := range gids {
		gid, err := strconv.ParseUint(strings.TrimSpace(text), 10, 32)
		if err != nil {
			return t, cli.Usage("--gids", "invalid group %q: want a number", text)
		}
		t.GIDs = append(t.GIDs, uint32(gid))
	}
	return r.CreateToken(r.ctx, t, f.ttl)
}

// lookUpUser returns the ID and the groups of a user, who may be given by number and be unknown.
func lookUpUser(ctx context.Context, text string) (uid uint32, gids []string, err error) {
	if entry := strings.Split(cli.Getent(ctx, "passwd", text), ":"); len(entry) > 3 && (entry[0] == text || entry[2] == text) {
		others := strings.Fields(strings.TrimPrefix(cli.Getent(ctx, "initgroups", entry[0]), entry[0]))
		if len(others) == 0 { // musl's getent lacks that database.
			others, _ = (&user.User{Username: entry[0], Gid: entry[3]}).GroupIds()
		}
		return credentials(entry[2], entry[3], others)
	}
	// A container may have no getent.
	u, err := user.Lookup(text)
	if _, numErr := strconv.ParseUint(text, 10, 32); numErr == nil {
		if u, err = user.LookupId(text); err != nil {
			u, err = &user.User{Uid: text, Gid: nobodyID}, nil
		}
	}
	if err != nil {
		return 0, nil, cli.Usage("--uid", "invalid user %q: want a number, or a name that this machine knows", text)
	}
	others, _ := u.GroupIds() // An unknown user has no others.
	return credentials(u.Uid, u.Gid, others)
}

// credentials parses a user ID, and puts the primary group before the others.
func credentials(uid, primary string, others []string) (uint32, []string, error) {
	id, err := strconv.ParseUint(uid, 10, 32)
	return uint32(id), slices.Insert(slices.DeleteFunc(others, func(g string) bool { return g == primary }), 0, primary), err
}

func loginCommand() *cobra.Command {
	var f apiTokenFlags
	cmd := mgmtCommand("login", "print a URL that opens the dashboard and logs in with a new token", 0, func(r *mgmtRun) error {
		t, err := f.create(r, "login")
		if err != nil {
			return err
		}
		return r.PrintLine(t, t.LoginURL)
	})
	f.add(cmd.Flags(), mgmt.RoleAdmin, loginTTL)
	return cmd
}

func createAPITokenCommand() *cobra.Command {
	var f apiTokenFlags
	cmd := mgmtCommand("create NAME", "create a token; it is shown only once", 1, func(r *mgmtRun) error {
		t, err := f.create(r, r.args[0])
		if err != nil {
			return err
		}
		return r.PrintLine(t, t.Secret)
	})
	f.add(cmd.Flags(), mgmt.RoleReadOnly, mgmt.DefaultTokenTTL)
	return cmd
}

func listAPITokens(r *mgmtRun) error {
	tokens, err := r.Tokens(r.ctx)
	if err != nil {
		return err
	}
	return cli.PrintTable(r.Output, "tokens", tokens, []string{"ID", "NAME", "ROLE", "UID", "GIDS", "EXPIRES"}, func(t mgmt.Token) []any {
		expires := t.Expires.Format(time.RFC3339)
		if t.Expires.Before(time.Now()) {
			expires += " (expired)"
		}
		return []any{t.ID, t.Name, t.Role, t.UID, strings.ReplaceAll(strings.Trim(fmt.Sprint(t.GIDs), "[]"), " ", ","), expires}
	})
}

func revokeAPIToken(r *mgmtRun) error {
	t, err := r.RevokeToken(r.ctx, r.args[0])
	if err != nil {
		return err
	}
	return r.PrintLine(t, fmt.Sprintf("Token %s (%s) is revoked.", t.ID, t.Name))
}
