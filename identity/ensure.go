package identity

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

// Ensure enrols with the token unless the store already has a usable identity. An identity is
// unusable if it has expired, belongs to another node, or is rejected by the servers. One from
// another CA than the token is unusable unless the FormerServers accept it.
//
// The error is of kind cfs.Denied if a usable identity has other access than the token gives, or if
// the identity has been revoked and the machine had this token before.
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
	if !isOfCluster(id, token) {
		if !e.Replace && e.NodeID == 0 {
			if accepted, _ := e.probe(ctx, e.FormerServers); accepted {
				return e.otherAccess(id)
			}
		}
		return e.replace(ctx, id, token, "it comes from a different CA than the token")
	}
	same, known := token.Gives(id.Who)
	if id.Token() == token.ID {
		same, known = true, true
	}
	reason, accepted := e.examine(ctx, id)
	switch {
	case reason != "":
		if !known && id.Token() == "" && !readHistory(e.Store).has(token.ID) {
			e.Logger.Warn("cannot tell whether the unusable certificate came from this token; enrolling again", "dir", e.Store.Dir())
		}
		return e.replace(ctx, id, token, reason)
	case same:
	case !known:
		e.Logger.Warn("the token is from an older version and cannot be compared; keeping the certificate and its access", "dir", e.Store.Dir(), "access", describe(id.Who))
	case e.NodeID != 0:
		e.Logger.Warn("the token is not one for a server; keeping the certificate", "dir", e.Store.Dir())
	case !e.Replace:
		return e.otherAccess(id)
	default:
		return e.replace(ctx, id, token, "the token gives other access")
	}
	if h := readHistory(e.Store); accepted && !e.Replace && e.NodeID == 0 && (h.Refused || id.Token() != token.ID && !h.has(token.ID)) {
		e.record(h.accepted(token.ID))
	}
	return nil
}

// replace exchanges the token for a certificate in place of id. If the machine had the token
// before, it presents the same key, so that a revocation holds.
func (e *Enrolment) replace(ctx context.Context, id *pki.Identity, token pki.Token, reason string) error {
	if id.Who.Node != 0 && e.NodeID == 0 {
		return cfs.Errorf("identity directory "+e.Store.Dir(), cfs.Denied, "it belongs to server %d: use another directory", id.Who.Node)
	}
	h, remedy := readHistory(e.Store), "the certificate came from this token, so this machine needs a new one"
	e.keepKey = id.Token() == token.ID
	if !e.keepKey && !e.Replace && h.has(token.ID) {
		e.keepKey = true
		remedy = "this machine had the token while its certificate worked, so it needs a new one, or " + e.enrolCommand()
	}
	if e.keepKey && h.Refused && id.Expired(e.Now()) {
		return cfs.Errorf("enrol", cfs.Denied, "the cluster has refused key %s before; %s", h.Key, remedy)
	}
	e.Logger.Info("replacing the stored certificate", "dir", e.Store.Dir(), "reason", reason)
	err := e.enrol(ctx)
	if !e.keepKey || cfs.KindOf(err) != cfs.Denied {
		return err
	}
	if _, remote := errors.AsType[*wire.RemoteError](err); remote && !h.Refused {
		h.Refused = true
		e.record(h)
	}
	return fmt.Errorf("%w; %s", err, remedy)
}

// record saves a history. A failure is not fatal, because the directory may be read-only.
func (e *Enrolment) record(h history) {
	if err := h.write(e.Store); err != nil {
		e.Logger.Info("cannot record the token", "err", err)
	}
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

// enrolCommand returns the command that replaces the store's certificate, in quotes.
func (e *Enrolment) enrolCommand() string {
	return fmt.Sprintf(`"cfs admin enrol --identity-dir %s --token TOKEN"`, e.Store.Dir())
}

func (e *Enrolment) otherAccess(id *pki.Identity) error {
	remedy, access := "use another directory", describe(id.Who)
	if id.Who.Node == 0 {
		remedy = "replace it with " + e.enrolCommand() + ", or " + remedy
	}
	return cfs.Errorf("", cfs.Denied, "the token gives other access than this machine's certificate, which is for %s in cluster %s: %s", access, id.Who.ClusterID, remedy)
}

// examine returns the reason why id cannot be used, or "". accepted reports whether the cluster has
// confirmed that it works.
func (e *Enrolment) examine(ctx context.Context, id *pki.Identity) (reason string, accepted bool) {
	switch {
	case id.Expired(e.Now()):
		return "it has expired", false
	case id.Who.Node != e.NodeID && e.NodeID != 0:
		return fmt.Sprintf("it belongs to node %d", id.Who.Node), false
	}
	accepted, rejection := e.probe(ctx, e.Servers)
	if rejection != nil {
		return rejection.Error(), false
	}
	return "", accepted
}

// isOfCluster reports whether a certificate comes from the token's CA.
func isOfCluster(id *pki.Identity, token pki.Token) bool {
	_, err := token.Trusts([]*x509.Certificate{id.Authority})
	return err == nil
}
