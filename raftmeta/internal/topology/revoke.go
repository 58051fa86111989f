package topology

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// revoke executes wire.VerbRevoke. Revoking a server's key stops that server.
func (s *Service) revoke(ctx context.Context, req *Request) (string, error) {
	status, err := control.KeyStatus(s.log, req.text)
	switch holder := status.Holder; {
	case err != nil:
	case holder == nil:
		req.warning = `"cfs admin identity list" does not have this key, so check its ID`
	case holder.Node != 0 && !status.Revoked:
		err = s.checkRemaining(ctx, req, loss{action: fmt.Sprintf("revoking the key of node %d", holder.Node), stops: holder.Node})
	case holder.Node == 0:
		req.warning, err = s.warnOfTokens(holder)
	}
	if err != nil {
		return "", err
	}
	err = control.CommitAs(ctx, s.log, "revoke", cfs.Op{Kind: cfs.OpRevoke, Name: req.text})
	if m := s.log.Map(); errors.Is(err, cfs.Overloaded) && m.Level < cfs.LevelMaintenance && len(m.Revoked) >= fsm.MaxRevoked {
		err = cfs.Errorf("", cfs.Unsupported, `feature level %d allows only %d revoked keys: upgrade every server, then run "cfs admin upgrade finish"`, m.Level, fsm.MaxRevoked)
	}
	return fmt.Sprintf("revoked key %s and all its certificates", req.text), err
}

// warnOfTokens returns a warning if a machine may have a token with which it can enrol again. For a
// key whose token is not recorded, that is any reusable one for the same access.
func (s *Service) warnOfTokens(holder *cfs.Enrolled) (string, error) {
	a, err := control.Query(s.log, &cfs.Query{Kind: cfs.QueryTokens})
	if err != nil {
		return "", err
	}
	var ids []string
	for _, t := range a.Tokens {
		possible := holder.Token == "" && t.Role == holder.Role && t.Grant == holder.Grant && t.ExtraUses > 0
		if (possible || t.ID == holder.Token) && t.ExpiresNS > time.Now().UnixNano() {
			ids = append(ids, t.ID)
		}
	}
	const warning = `%s token is still valid, so the machine can enrol again after deleting its certificate: run "cfs admin token remove %s"`
	switch {
	case len(ids) == 0:
		return "", nil
	case holder.Token != "":
		return fmt.Sprintf(warning, "its", ids[0]), nil
	case len(ids) == 1:
		return fmt.Sprintf(warning, "what may be its", ids[0]), nil
	}
	return fmt.Sprintf(warning+` for it; "cfs admin token list" has %d reusable ones for the same access`, "what may be its", "ID", len(ids)), nil
}
