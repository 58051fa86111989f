package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
)

const serviceName = "nfs-a"

func (g gateway) takeService() *client.Service {
	service, err := g.client.TakeService(within(callTimeout), serviceName, 0)
	g.site.must(err)
	return service
}

// awaitLock waits for a lock of the whole file in the background, and reports when it was granted.
func (m *mount) awaitLock(file cfs.Ino, kind cfs.LockKind) <-chan time.Time {
	granted := make(chan time.Time, 1)
	go func() {
		lock := cfs.Lock{Kind: kind, Type: cfs.LockWrite, Owner: 1, End: cfs.MaxLockEnd}
		if m.client.SetLock(within(settleTimeout), file, lock, true) == nil {
			granted <- time.Now()
		}
	}()
	return granted
}

// withLockedService runs a scenario in which a client of a service's gateway has locked a file.
func withLockedService(t *testing.T, scenario func(r *run, first *nfsGateway, service *client.Service, lock nfsclient.Lock, file cfs.Ino)) {
	simulate(t, threeServers(), func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		dir := s.steady[0].mkdir(cfs.RootIno, "nfs")
		machine := s.newGateway()
		service := machine.takeService()
		first := serveNFSService(r, machine, service)
		r.must(first.put(ctx, "f", []byte("old"), r.rng))
		c := first.dial()
		defer c.Close()
		handle, _, err := c.Lookup(ctx, c.dir, "f")
		r.must(err)
		lock := nfsclient.Lock{Host: "host", File: handle, PID: 7, Exclusive: true, State: 1}
		r.must(c.Lock(ctx, lock))
		file, err := s.steady[0].Lookup(ctx, root, dir, "f")
		r.must(err)
		scenario(r, first, service, lock, file.Ino)
	})
}

func TestStandbyLetsClientsReclaimLocks(t *testing.T) {
	for _, kind := range []cfs.LockKind{cfs.LockPosix, cfs.LockFlock} {
		t.Run(fmt.Sprint("waiter of kind ", kind), func(t *testing.T) {
			withLockedService(t, func(r *run, first *nfsGateway, service *client.Service, lock nfsclient.Lock, file cfs.Ino) {
				s, ctx := r.sites[0], within(settleTimeout)
				granted := s.steady[1].awaitLock(file, kind)
				heal := r.world.Isolate(first.machine)
				time.Sleep(20 * time.Second)

				machine := s.newGateway()
				standby := serveNFSService(r, machine, machine.takeService())
				s.replaceLeader()
				time.Sleep(10 * time.Second)
				c := standby.dial()
				defer c.Close()
				lock.Reclaim = true
				r.must(c.Lock(ctx, lock))
				r.must(c.write(ctx, lock.File, []byte("new"), nfsclient.FileSync))

				heal()
				time.Sleep(cfs.ServiceGrace + 10*time.Second)
				select {
				case <-service.Lost():
				default:
					r.violated("the old gateway has not noticed that it is fenced")
				}
				if len(granted) > 0 {
					r.violated("the waiter got a lock that an NFS client holds")
				}
				if _, err := first.client.Create(within(time.Second), root, cfs.RootIno, "late", cfs.ModeDir|0o755, 0, "", true); err == nil {
					r.violated("the fenced gateway made a change")
				}
				again := standby.dial()
				defer again.Close()
				r.must(again.Unlock(ctx, lock))
				r.await("the waiter has the lock", 5*time.Second, func() bool { return len(granted) > 0 })
				standby.wantContent("f", "new")
			})
		})
	}
}

func TestUnclaimedLocksOfAServiceEndWithTheGracePeriod(t *testing.T) {
	withLockedService(t, func(r *run, first *nfsGateway, _ *client.Service, _ nfsclient.Lock, file cfs.Ino) {
		s := r.sites[0]
		granted := s.steady[1].awaitLock(file, cfs.LockPosix)
		first.crash(first.machine.Kill)
		s.newGateway().takeService()
		takeover := time.Now()
		r.await("the waiter has the lock", 2*cfs.ServiceGrace, func() bool { return len(granted) > 0 })
		// The simulator's session limit is shorter than the grace period, and must not cut it short.
		if waited := (<-granted).Sub(takeover); waited < cfs.ServiceGrace-time.Second || waited > cfs.ServiceGrace+10*time.Second {
			r.violated("the waiter got the lock %v after the takeover", waited)
		}
	})
}

func TestServiceRecordsPassToTheNextHolder(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		var records []string
		for i := range 3000 {
			records = append(records, fmt.Sprintf("client-%04d", i))
		}
		first, second := s.newGateway(), s.newGateway()
		old := first.takeService()
		r.must(old.Update(ctx, records, records[:1]))
		got, err := second.takeService().Records(ctx)
		r.must(err)
		if !slices.Equal(got, records[1:]) {
			r.violated("the next holder has %d records, want %d", len(got), len(records)-1)
		}
		if err := old.Update(ctx, nil, records[1:2]); !errors.Is(err, cfs.NoSession) {
			r.violated("the old holder's update returned %v", err)
		}
		// A gateway whose session has ended takes the service again only if no other has had it.
		if _, err := s.newGateway().client.TakeService(ctx, serviceName, first.session); !errors.Is(err, cfs.Conflict) {
			r.violated("the fenced gateway's attempt returned %v", err)
		}
		r.must(errorOf(s.newGateway().client.TakeService(ctx, serviceName, second.session)))
		s.checkConsistency()
	})
}

func TestServiceIsBoundToItsToken(t *testing.T) {
	p := threeServers()
	p.TLS = true
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		for _, c := range []struct {
			role    cfs.Role
			service string
			allowed bool
		}{{cfs.RoleGateway, serviceName, true}, {cfs.RoleGateway, "other", false}, {cfs.RoleGateway, "", false}, {cfs.RoleClient, "", false}} {
			token, err := s.Admin.CreateTokenWith(ctx, c.role, time.Hour, admin.TokenOptions{Service: c.service})
			r.must(err)
			h, err := s.EnrolWith(ctx, token.Token)
			r.must(err)
			_, err = s.gatewayOn(h.NewClient).client.TakeService(within(callTimeout), serviceName, 0)
			if c.allowed != (err == nil) || !c.allowed && c.role == cfs.RoleGateway && !strings.Contains(err.Error(), "--service "+serviceName) {
				r.violated("with a %v token for %q, taking the service returned %v", c.role, c.service, err)
			}
		}
		if _, err := s.Admin.CreateTokenWith(ctx, cfs.RoleClient, time.Hour, admin.TokenOptions{Service: serviceName}); err == nil {
			r.violated("a client's token has a service")
		}
	})
}
