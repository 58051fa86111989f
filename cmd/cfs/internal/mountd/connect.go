package mountd

import (
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/wire"
)

// explainConnect rewords the error of a mount's first request, whose name means nothing to a user.
func explainConnect(err error) error {
	kind := cfs.KindOf(err)
	cause := err
	for e, ok := err.(*cfs.Error); ok; e, ok = e.Err.(*cfs.Error) {
		if e.Op != "" {
			cause = e
		}
	}
	remote, isRemote := errors.AsType[*wire.RemoteError](err)
	switch {
	case isRemote && kind == cfs.WrongCluster:
		return cfs.Errorf("", kind, "%s; check --cluster-id and --server", remote.Text)
	case isRemote && remote.Kind == cfs.NotLeader:
		return cfs.Errorf("", kind, `the cluster has no leader: check "cfs admin status"`)
	}
	return clientcmd.ExplainDial(cfs.E("", kind, cause))
}
