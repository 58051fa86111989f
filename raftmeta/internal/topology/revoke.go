package topology

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// revoke executes wire.VerbRevoke. Revoking a server's key stops that server.
func (s *Service) revoke(ctx context.Context, req *Request) (string, error) {
	tokens, err := s.validTokens()
	if err != nil {
		return "", err
	}
	status, err := control.KeyStatus(s.log, req.text)
	switch holder := status.Holder; {
	case err != nil:
	case holder == nil:
		req.warning = `"cfs admin identity list" does not have this key, so check its ID`
	case holder.Node != 0 && !status.Revoked:
		err = s.checkRemaining(ctx, req, loss{action: fmt.Sprintf("revoking the key of node %d", holder.Node), stops: holder.Node})
	case holder.Node == 0:
		req.warning = warnOfOwnToken(holder, tokens)
	}
	if err != nil {
		return "", err
	}
	err = control.CommitAs(ctx, s.log, "revoke", cfs.Op{Kind: cfs.OpRevoke, Name: req.text})
	if m := s.log.Map(); errors.Is(err, cfs.Overloaded) && m.Level < cfs.LevelMaintenance && len(m.Revoked) >= fsm.MaxRevoked {
		err = cfs.Errorf("", cfs.Unsupported, `feature level %d allows only %d revoked keys: upgrade every server, then run "cfs admin upgrade finish"`, m.Level, fsm.MaxRevoked)
	}
	return fmt.Sprintf("revoked key %s and all its certificates", req.text) + describeCancelled(req.text, status.Holder, tokens), err
}

// validTokens returns the tokens that have uses left and have not expired.
func (s *Service) validTokens() ([]cfs.Token, error) {
	a, err := control.Query(s.log, &cfs.Query{Kind: cfs.QueryTokens})
	if err != nil {
		return nil, err
	}
	now := s.cfg.Now().UnixNano()
	return slices.DeleteFunc(a.Tokens, func(t cfs.Token) bool { return t.ExpiresNS <= now }), nil
}

// describeCancelled names the tokens that end with a key, and those that it may have created before
// the cluster recorded that. holder is nil if the key is not listed.
func describeCancelled(key string, holder *cfs.Enrolled, tokens []cfs.Token) (text string) {
	var cancelled, unknown []string
	for _, t := range tokens {
		name := t.ID + " (" + t.Role.String() + ")"
		if t.Label != "" {
			name = fmt.Sprintf("%s (%s, %q)", t.ID, t.Role, t.Label)
		}
		switch t.Creator {
		case key:
			cancelled = append(cancelled, name)
		case "":
			unknown = append(unknown, name)
		}
	}
	if len(cancelled) > 0 {
		text = "; cancelled its tokens " + strings.Join(cancelled, ", ")
	}
	createsTokens := holder == nil || holder.Role == cfs.RoleAdmin || holder.Role == cfs.RoleStorage
	if createsTokens && len(unknown) > 0 {
		text += `; warning: it may have created these tokens, which stay until "cfs admin token remove": ` + strings.Join(unknown, ", ")
	}
	return text
}

// warnOfOwnToken returns a warning if a machine may have a token with which it can enrol again. For
// a key whose token is not recorded, that is any reusable one for the same access.
func warnOfOwnToken(holder *cfs.Enrolled, tokens []cfs.Token) string {
	var ids []string
	for _, t := range tokens {
		possible := holder.Token == "" && t.Role == holder.Role && t.Grant == holder.Grant && t.ExtraUses > 0
		if possible || t.ID == holder.Token {
			ids = append(ids, t.ID)
		}
	}
	const warning = `%s token is still valid, so the machine can enrol again after deleting its certificate: run "cfs admin token remove %s"`
	switch {
	case len(ids) == 0:
		return ""
	case holder.Token != "":
		return fmt.Sprintf(warning, "its", ids[0])
	case len(ids) == 1:
		return fmt.Sprintf(warning, "what may be its", ids[0])
	}
	return fmt.Sprintf(warning+` for it; "cfs admin token list" has %d reusable ones for the same access`, "what may be its", "ID", len(ids))
}
