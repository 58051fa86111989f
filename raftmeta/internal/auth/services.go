package auth

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
)

// CheckService returns a permission error unless the peer may use a service. A gateway may use the
// one that its token named, and servers and administrators may use all. The caller must be the
// leader, whose state has every enrolment.
func (s *Service) CheckService(p *wire.Peer, name string) error {
	if p == nil || p.Role != cfs.RoleGateway || s.log.Map().TLSOff {
		return nil // mayQuery and ops.MayPropose have refused the other roles.
	}
	status, err := control.KeyStatus(s.log, p.Key)
	if err != nil || status.Holder != nil && status.Holder.Service == name {
		return err
	}
	// cfs.Denied would make the client try the other servers.
	return cfs.Errorf("", cfs.Permission,
		`this gateway's certificate is not for the service %q: enrol in an empty directory with a token from "cfs admin token create --role gateway --service %[1]s"`, name)
}
