package control

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// InSession opens a session for a command of the leader that only a session may execute, and ends
// it when fn has returned. timeout bounds that end, which also happens if ctx is done.
func InSession(ctx context.Context, log Log, name string, timeout time.Duration, fn func(cfs.SessionID) error) (err error) {
	opened, err := log.Propose(ctx, cfs.Op{Kind: cfs.OpOpenSession, Name: name})
	if err != nil {
		return err
	}
	if opened.Kind != cfs.KindOK {
		return cfs.E("open a session", opened.Kind, nil)
	}
	session := opened.Results[0].Session
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
		defer cancel()
		if endErr := CommitAs(ctx, log, "end session", cfs.Op{Kind: cfs.OpExpireSession, Sess: session}); err == nil {
			err = endErr
		}
	}()
	return fn(session)
}
