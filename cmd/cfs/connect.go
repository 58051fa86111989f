package main

import (
	"errors"
	"fmt"
	"io/fs"
	"net"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

// explainDial adds the remedy to a failure to open a connection. It returns other errors unchanged.
func explainDial(err error) error {
	switch op, ok := errors.AsType[*net.OpError](err); {
	case !ok || op.Op != "dial" || cfs.KindOf(err) == cfs.Canceled:
		return err
	case errors.Is(op, fs.ErrPermission):
		return fmt.Errorf("%w; run the command as root", err)
	}
	return fmt.Errorf("%w; check the address, and that the server is running", err)
}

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
	return explainDial(cfs.E("", kind, cause))
}
