package aws

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/cloudinit"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/sshhost"
)

// Host implements provider.Fleet.
func (p *Provider) Host(inst provider.Instance) provider.Host { return p.newHost(inst) }

func (p *Provider) sshHost(inst provider.Instance) provider.Host {
	return p.cachedHost(inst.ID, inst.Node, func(ctx context.Context) (sshhost.Target, error) { return p.target(ctx, inst) })
}

// cachedHost returns the one Host of an instance.
func (p *Provider) cachedHost(id, name string, resolve func(context.Context) (sshhost.Target, error)) *sshhost.Host {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.hosts[id] == nil {
		p.hosts[id] = sshhost.New(sshhost.Config{
			Name: name, Resolve: resolve, Ready: cloudinit.ReadyCommand(), Exec: []string{"cfs-dev", "helper", "aws", "exec"},
		})
	}
	return p.hosts[id]
}

// target returns the route to an instance. The spot instances share a host key, and a new one may
// get the address of a lost one, so target first checks that the instance still exists.
func (p *Provider) target(ctx context.Context, inst provider.Instance) (sshhost.Target, error) {
	isOrchestrator := inst.Node == p.orchestrator().Name
	which := filter("instance-id", inst.ID)
	if inst.ID == "" {
		which = filter("tag:"+nodeTag, inst.Node)
	}
	found, err := p.describe(ctx, p.ours(which, filter("instance-state-name", "running"))...)
	if err != nil {
		return sshhost.Target{}, wrap("find the instance", err)
	}
	if len(found) == 0 {
		return sshhost.Target{}, errors.New("the instance is not running")
	}
	var t sshhost.Target
	addr := aws.ToString(found[0].PrivateIpAddress)
	switch {
	case p.cfg.OnOrchestrator:
	case isOrchestrator:
		addr = aws.ToString(found[0].PublicIpAddress)
	default:
		jump := provider.Instance{Node: p.orchestrator().Name}
		t.Via = p.cachedHost(jump.ID, jump.Node, func(ctx context.Context) (sshhost.Target, error) { return p.target(ctx, jump) })
	}
	if addr == "" {
		return t, errors.New("the instance has no address yet")
	}
	t.Addr = net.JoinHostPort(addr, strconv.Itoa(sshPort))
	hostKey, err := p.signer(ctx, hostKeySecret(!isOrchestrator))
	if err != nil {
		return t, err
	}
	t.HostKey = hostKey.PublicKey()
	t.Key, err = p.signer(ctx, rootKey)
	return t, err
}

// Helper is "cfs-dev helper aws exec COMMAND...", under which a Host runs commands. If the command
// fails, the error is a *provider.ExitError, and the caller must exit with its status.
func Helper(ctx context.Context, args []string) error {
	if len(args) < 2 || args[0] != "exec" {
		return cfs.Errorf("", cfs.Usage, "usage: cfs-dev helper aws exec COMMAND...")
	}
	// cfs-dev disables the settings for its children, but this one stands for a login.
	if err := os.Unsetenv("CFS_NO_CONFIG"); err != nil {
		return err
	}
	status, err := sshhost.Exec(ctx, args[1:])
	if err == nil && status != 0 {
		err = &provider.ExitError{Status: status}
	}
	return err
}
