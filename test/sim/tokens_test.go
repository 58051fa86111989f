package sim

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func (w *teams) token(ctx context.Context, ttl time.Duration, opt admin.TokenOptions) string {
	t, err := w.Admin.CreateTokenWith(ctx, cfs.RoleClient, ttl, opt)
	w.must(err)
	return t.Token
}

// enrolled returns a request for the identity directory of a new machine that has used a token.
func (w *teams) enrolled(ctx context.Context, token string) identity.Enrolment {
	h, err := w.EnrolWith(ctx, token)
	w.must(err)
	store, err := pki.OpenStore(h.Dir + "/identity")
	w.must(err)
	return identity.Enrolment{Store: store, Servers: w.Addrs, Network: h.Network()}
}

func ensureWith(ctx context.Context, e identity.Enrolment, token string) error {
	e.Token = token
	return identity.Ensure(ctx, e)
}

func TestTokenMustMatchAWorkingCertificate(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		fleet, own := w.grant(teamGrant()), w.token(ctx, time.Hour, admin.TokenOptions{})
		e := w.enrolled(ctx, own)
		key := e.Store.Identity().Who.Key
		spent, spentOfTeam := w.token(ctx, time.Hour, admin.TokenOptions{}), w.token(ctx, time.Hour, admin.TokenOptions{Grant: "team"})
		w.enrolled(ctx, spent)
		w.enrolled(ctx, spentOfTeam)
		for _, same := range []string{own, spent, w.token(ctx, time.Hour, admin.TokenOptions{})} {
			w.must(ensureWith(ctx, e, same))
		}
		for _, other := range []string{fleet, spentOfTeam} {
			w.wantRefusal("other access")(nil, ensureWith(ctx, e, other))
		}
		if e.Store.Identity().Who.Key != key {
			w.violated("the certificate was replaced")
		}
		e.Replace = true
		if w.must(ensureWith(ctx, e, fleet)); e.Store.Identity().Who.Grant == 0 {
			w.violated("the certificate was not replaced")
		}
	})
}

func TestRevokedMachineNeedsAnotherToken(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		fleet := w.grant(teamGrant())
		e := w.enrolled(ctx, fleet)
		w.must(identity.Enrol(ctx, e)) // A renewal keeps the record of the token.
		text, err := w.Admin.Revoke(ctx, e.Store.Identity().Who.Key)
		if w.must(err); !strings.Contains(text, "its token is still valid") || !strings.Contains(text, e.Store.Identity().Token()) {
			w.violated("revoke said %q", text)
		}
		time.Sleep(5 * time.Second)
		w.wantRefusal("was revoked")(nil, ensureWith(ctx, e, fleet))
		w.must(ensureWith(ctx, e, w.token(ctx, time.Hour, admin.TokenOptions{Grant: "team"})))
		if text, err = w.Admin.Revoke(ctx, e.Store.Identity().Who.Key); err != nil || strings.Contains(text, "token") {
			w.violated("with a spent token, revoke said %q: %v", text, err)
		}
	})
}

func TestRevocationOutlastsARenewedToken(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		e := w.enrolled(ctx, w.token(ctx, time.Hour, admin.TokenOptions{}))
		renewed := w.token(ctx, time.Hour, admin.TokenOptions{Uses: 9})
		w.must(ensureWith(ctx, e, renewed))
		w.succeeds(w.Admin.Revoke(ctx, e.Store.Identity().Who.Key))
		time.Sleep(5 * time.Second)
		w.wantRefusal("was revoked")(nil, ensureWith(ctx, e, renewed))
		// By then the cluster may have forgotten the revocation.
		later := e
		later.Now = func() time.Time { return time.Now().Add(2 * pki.DefaultLifetime) }
		w.wantRefusal("has refused key")(nil, ensureWith(ctx, later, renewed))
		e.Replace = true
		w.must(ensureWith(ctx, e, renewed))
	})
}

func TestMachineOfARemovedGrantEnrolsAgain(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		fleet := w.grant(teamGrant())
		e := w.enrolled(ctx, fleet)
		old := e.Store.Identity().Who.Grant
		for _, addr := range w.Addrs { // Each server confirms the certificate, or names the leader.
			at := e
			at.Servers = []string{addr}
			w.wantRefusal("other access")(nil, ensureWith(ctx, at, w.token(ctx, time.Hour, admin.TokenOptions{})))
		}
		w.succeeds(w.Admin.RemoveGrant(ctx, "team"))
		next := w.grant(teamGrant())
		w.wantRefusal("needs a new one")(nil, ensureWith(ctx, e, fleet))
		if w.must(ensureWith(ctx, e, next)); e.Store.Identity().Who.Grant == old {
			w.violated("the certificate was not replaced")
		}
	})
}

func TestStatusWarnsBeforeAFleetTokenEnds(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		const month = 30 * 24 * time.Hour
		opt := admin.TokenOptions{Uses: 3, Label: "pool"}
		token := w.token(ctx, month, opt)
		for _, want := range [][]string{nil, {`("pool") has 1 use left`}, {"is used up"}} {
			w.enrolled(ctx, token)
			w.wantWarnings("token", want...)
		}
		host, err := w.Enrol(ctx, cfs.RoleClient)
		w.must(err)
		pool := wire.NewPool(wire.DialConfig{Hello: wire.Identity{Admin: true}, TLS: host.TLS, Network: host.Network()}, 1)
		defer pool.Close()
		for _, addr := range w.Addrs {
			status := &wirepb.StatusReply{}
			if _, err := pool.Call(ctx, addr, wire.OpStatus, &wirepb.StatusRequest{}, nil, status, nil); err != nil || len(status.EndingTokens) > 0 {
				w.violated("a client sees the tokens %v, error %v", status.EndingTokens, err)
			}
		}
		w.token(ctx, time.Hour, opt)
		w.wantWarnings("token", "is used up")
		opt.Uses, opt.Label = 2, "next pool"
		next := w.token(ctx, month, opt)
		w.wantWarnings("token")
		w.enrolled(ctx, next)
		id := w.enrolled(ctx, next).Store.Identity().Token()
		w.wantWarnings("token", "next pool")
		w.succeeds(w.Admin.RemoveToken(ctx, id))
		w.wantWarnings("token")
	})
}
