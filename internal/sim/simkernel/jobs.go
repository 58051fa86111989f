package simkernel

import (
	"context"

	"github.com/claudefs/claudefs/internal/fusehost"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/top"
)

type groupKey struct{}

// InGroup returns a context whose calls are made from the control group with a path. Other calls
// are made from the root group.
func InGroup(ctx context.Context, path string) context.Context {
	return context.WithValue(ctx, groupKey{}, path)
}

// ControlGroups implements fusehost.Jobs.
func (k *Kernel) ControlGroups(tid uint32) []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	path := "/"
	if t := k.threads[tid]; t != nil && t.ctx.Value(groupKey{}) != nil {
		path = t.ctx.Value(groupKey{}).(string)
	}
	return []byte("0::" + path + "\n")
}

// Instance implements fusehost.Jobs. No group is ever created again.
func (k *Kernel) Instance(top.JobGroup) loss.Instance { return 0 }

// IsKernelThread implements fusehost.Jobs.
func (k *Kernel) IsKernelThread(uint32) bool { return false }

// Ancestor implements fusehost.Jobs. The threads of a user in a group belong to one process, which
// has always been running.
func (k *Kernel) Ancestor(tid uint32, _ uint64) fusehost.Ancestor {
	return fusehost.Ancestor{PID: tid, SameUser: true}
}

// Lineage implements fusehost.Jobs. No process changes its user.
func (k *Kernel) Lineage(uint32) fusehost.Lineage { return fusehost.Lineage{} }
