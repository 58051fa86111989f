package reconcile

import (
	"context"
	"errors"
	"fmt"
	"path"

	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/pki"
)

// setUp creates the files that a service needs. It runs before every start, and skips what exists.
func (h *host) setUp(ctx context.Context, svc topology.Service) error {
	switch svc.Name {
	case topology.ServerService:
		return h.setUpServer(ctx)
	case topology.ConduitService:
		return h.writeSecret(ctx, provider.SecretConduit, topology.ConduitSecretFile)
	case topology.MountService, topology.MountBService:
		return h.setUpMount(ctx, svc)
	case topology.NFSService:
		return h.makeShared(ctx, topology.ExportDir)
	case topology.S3Service:
		return h.makeShared(ctx, topology.BucketDir)
	case topology.SMBService:
		return h.setUpSamba(ctx)
	case topology.MgmtService:
		return h.setUpMgmt(ctx)
	}
	return nil
}

func (h *host) writeSecret(ctx context.Context, name, file string) error {
	secret, err := h.w.Provider.Secret(ctx, name)
	if err != nil {
		return err
	}
	return provider.WriteFile(ctx, h, file, []byte(secret))
}

func (h *host) setUpServer(ctx context.Context) error {
	site := h.node.Site
	if h.w.tag(foundedTag(site)) == "" {
		return h.writeSecret(ctx, provider.BootstrapSecret(site), topology.SecretFile)
	}
	enrolled, err := exists(ctx, h, path.Join(topology.DataDir, "identity", pki.CertFile))
	switch {
	case err != nil || enrolled:
		return err
	case h.w.tag(memberTag(h.node.Name)) == h.inst.ID:
		// The first server's command line would found a second cluster.
		return fmt.Errorf("%s has lost its contents: mount the drive, or terminate the instance to have it replaced", topology.DataDir)
	}
	return h.admitReplacement(ctx)
}

func (h *host) setUpMount(ctx context.Context, svc topology.Service) error {
	dir, role := topology.FUSEMount, "client"
	if svc.Name == topology.MountBService {
		dir = topology.SiteBMount
	}
	if h.node == h.w.Topology.Gateway() {
		role = "gateway" // The gateways share the mount's certificate.
	}
	// A crash leaves a mount that cannot be examined. "cfs mount" replaces it.
	const script = `grep -q " $1 " /proc/self/mounts || mkdir -p "$1"`
	if _, err := provider.Output(ctx, h, "sh", "-c", script, "sh", dir); err != nil {
		return err
	}
	return h.enrol(ctx, svc.Site, role, topology.IdentityDir(svc.Site))
}

// setUpMgmt enrols the management server, and deletes its files of earlier sites.
func (h *host) setUpMgmt(ctx context.Context) error {
	generation := h.w.tag(foundedTag(topology.SiteA))
	const script = `mkdir -p "$1" && find "$1" -mindepth 1 -maxdepth 1 ! -name "$2" -exec rm -r {} +`
	if _, err := provider.Output(ctx, h, "sh", "-c", script, "sh", topology.MgmtDir, generation); err != nil {
		return err
	}
	return h.enrol(ctx, topology.SiteA, "admin", path.Join(topology.MgmtDir, generation, "identity"))
}

// enrol gets a certificate of a site, unless dir has one.
func (h *host) enrol(ctx context.Context, site, role, dir string) error {
	if site == topology.SiteA {
		if err := h.makeDefault(ctx, dir); err != nil {
			return err
		}
	}
	if enrolled, err := exists(ctx, h, path.Join(dir, pki.CertFile)); err != nil || enrolled {
		return err
	}
	token, err := h.w.createToken(ctx, site, role)
	if err != nil {
		return err
	}
	_, err = provider.Pipe(ctx, h, []byte(token),
		"cfs", "admin", "enrol", "--server", h.w.Topology.Seeds(site), "--identity-dir", dir, "--token", "@/dev/stdin")
	return err
}

// makeShared creates a directory of the file system in which every user can create files.
func (h *host) makeShared(ctx context.Context, dir string) error {
	// The mount commits names in the background, and the gateway is another client.
	const script = `test -d "$1" || { mkdir -m 1777 "$1" && sync "$1"; }`
	_, err := provider.Output(ctx, h, "sh", "-c", script, "sh", topology.FUSEMount+dir)
	return err
}

func exists(ctx context.Context, h provider.Host, file string) (bool, error) {
	return succeeds(ctx, h, "test", "-e", file)
}

// succeeds reports whether a command exits with status 0. Any other status is no error.
func succeeds(ctx context.Context, h provider.Host, args ...string) (bool, error) {
	_, err := provider.Output(ctx, h, args...)
	if _, exited := errors.AsType[*provider.ExitError](err); exited {
		return false, nil
	}
	return err == nil, err
}
