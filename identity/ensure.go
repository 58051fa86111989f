package identity

import (
	"context"
	"crypto/x509"
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

// Ensure enrols with the token unless the store already has a usable identity. An identity is
// unusable if it has expired, comes from another CA than the token, belongs to another node, or is
// rejected by the servers.
//
// The error is of kind cfs.Denied if a usable identity has other access than the token gives, or if
// the identity came from this token and has been revoked.
func Ensure(ctx context.Context, e Enrolment) error {
	token, err := pki.ParseToken(e.Token)
	if err != nil {
		return err
	}
	unlock, err := e.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	id := e.Store.Identity()
	if id == nil {
		return e.enrol(ctx)
	}
	e.keepKey = id.Token() == token.ID
	same, known := token.Gives(id.Who)
	same, known = same || e.keepKey, known || e.keepKey
	reason := e.unusable(ctx, id, token)
	switch {
	case reason != "":
		if !known && id.Token() == "" {
			e.Logger.Warn("cannot tell whether the unusable certificate came from this token; enrolling again", "dir", e.Store.Dir())
		}
	case same:
		return nil
	case !known:
		e.Logger.Warn("the token is from an older version and cannot be compared; keeping the certificate and its access", "dir", e.Store.Dir(), "access", describe(id.Who))
		return nil
	case e.NodeID != 0:
		e.Logger.Warn("the token is not one for a server; keeping the certificate", "dir", e.Store.Dir())
		return nil
	case !e.Replace || id.Who.Node != 0:
		return e.otherAccess(id)
	default:
		reason = "the token gives other access"
	}
	e.Logger.Info("replacing the stored certificate", "dir", e.Store.Dir(), "reason", reason)
	if err = e.enrol(ctx); e.keepKey && cfs.KindOf(err) == cfs.Denied {
		err = fmt.Errorf("%w; the certificate came from this token, so this machine needs a new one", err)
	}
	return err
}

// describe returns the access of a certificate, for people.
func describe(who cfs.Principal) string {
	switch {
	case who.Grant != 0:
		return "a client with a grant"
	case who.Role == cfs.RoleClient:
		return "a client without a grant"
	}
	return "the role " + who.Role.String()
}

func (e *Enrolment) otherAccess(id *pki.Identity) error {
	remedy := fmt.Sprintf(`replace it with "cfs admin enrol --identity-dir %s --token TOKEN", or use another directory`, e.Store.Dir())
	if id.Who.Node != 0 {
		remedy = "use another directory"
	}
	return cfs.Errorf("", cfs.Denied, "the token gives other access than this machine's certificate, which is for %s: %s", describe(id.Who), remedy)
}

// unusable returns the reason why id cannot be used, or "" if it can.
func (e *Enrolment) unusable(ctx context.Context, id *pki.Identity, token pki.Token) string {
	if _, err := token.Trusts([]*x509.Certificate{id.Authority}); err != nil {
		return "it comes from a different CA than the token"
	}
	switch {
	case id.Expired(e.Now()):
		return "it has expired"
	case id.Who.Node != e.NodeID && e.NodeID != 0:
		return fmt.Sprintf("it belongs to node %d", id.Who.Node)
	}
	rejection := ""
	for _, addr := range e.Servers {
		if strings.HasPrefix(addr, unixPrefix) {
			continue // Unix sockets do not use certificates.
		}
		conn, err := wire.Dial(ctx, addr, wire.DialConfig{
			Network: e.Network, Hello: wire.Identity{Name: e.Name}, DialTimeout: probeTimeout, TLS: TLSWithClock(e.Store, e.Now),
		})
		if err == nil {
			conn.Close()
			return ""
		}
		if cfs.KindOf(err) == cfs.Denied {
			rejection = err.Error()
		}
	}
	return rejection
}
