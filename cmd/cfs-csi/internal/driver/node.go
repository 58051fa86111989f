package driver

import (
	"cmp"
	"context"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/generation"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/handle"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

// NodeConfig configures the node plugin.
type NodeConfig struct {
	// Socket also serves kubelet's registration, so it belongs in kubelet's plugins_registry.
	Socket string
	NodeID string
	// MountDir has the mount points of the classes. It is absolute and has no symbolic links.
	MountDir string
	// Linger bounds how long ServeNode waits at its end for the mounts to have daemons.
	Linger  time.Duration
	Metrics prometheus.Registerer
	Logger  *slog.Logger
}

type node struct {
	csi.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer
	NodeConfig
	busy        busySet // target paths
	unpublisher unpublisher
}

// ServeNode serves the node plugin until ctx ends. Meanwhile it holds the connections of the
// classes' mounts, so that they survive the loss of their daemons' containers.
func ServeNode(ctx context.Context, cfg NodeConfig) error {
	ctx, cancel := context.WithCancel(ctx)
	var holding sync.WaitGroup
	defer holding.Wait()
	defer cancel()
	holding.Go(func() { holdMounts(ctx, cfg.MountDir, cfg.Linger, cfg.Logger) })
	cfg.Metrics.MustRegister(newMountMetrics(cfg.MountDir, cfg.Logger))
	return serve(ctx, cfg.Socket, cfg.Metrics, cfg.Logger, func(s *grpc.Server) {
		n := &node{NodeConfig: cfg}
		csi.RegisterIdentityServer(s, identityServer{})
		csi.RegisterNodeServer(s, n)
		registration.RegisterRegistrationServer(s, n)
	})
}

// GetInfo names no endpoint, so kubelet keeps using the same socket.
func (*node) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: driverName, SupportedVersions: []string{"1.0.0"}}, nil
}

func (n *node) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	if !s.PluginRegistered {
		n.Logger.Error("kubelet rejected the registration", "err", s.Error)
	}
	return &registration.RegistrationStatusResponse{}, nil
}

func (n *node) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: n.NodeID}, nil
}

func (*node) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	resp := &csi.NodeGetCapabilitiesResponse{}
	for _, rpc := range []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		csi.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP, // Otherwise kubelet changes every file.
	} {
		resp.Capabilities = append(resp.Capabilities, &csi.NodeServiceCapability{
			Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: rpc}},
		})
	}
	return resp, nil
}

func (n *node) NodePublishVolume(ctx context.Context, req *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	attrs, capabilityErr := parseCapability(req.VolumeCapability)
	target, targetErr := resolveTarget(req.TargetPath)
	id, err := handle.ParseVolume(req.VolumeId)
	if err := cmp.Or(capabilityErr, checkParameters(req.VolumeContext), targetErr, err); err != nil {
		return nil, err
	}
	b := bind{class: generation.Class{Dir: n.MountDir, Name: id.Class}, dir: id.Dir(), target: target, attrs: attrs, group: -1, log: n.Logger.With("volume", req.VolumeId)}
	if req.Readonly {
		b.attrs |= unix.MOUNT_ATTR_RDONLY
	}
	if group := req.VolumeCapability.GetMount().VolumeMountGroup; group != "" {
		gid, err := strconv.ParseUint(group, 10, 31)
		if err != nil {
			return nil, invalid("invalid group ID %q", group)
		}
		if !id.Static() && b.attrs&unix.MOUNT_ATTR_RDONLY == 0 {
			b.group = int(gid)
		}
	}
	return &csi.NodePublishVolumeResponse{}, n.busy.do(target, func() error { return b.publish(ctx, &n.unpublisher) })
}

func (n *node) NodeUnpublishVolume(ctx context.Context, req *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if req.VolumeId == "" {
		return nil, invalid("missing volume ID")
	}
	target, err := resolveTarget(req.TargetPath)
	if err != nil {
		return &csi.NodeUnpublishVolumeResponse{}, ignoreNotFound(err)
	}
	return &csi.NodeUnpublishVolumeResponse{}, n.busy.do(target, func() error {
		return n.unpublisher.unpublish(ctx, target, n.Logger.With("volume", req.VolumeId))
	})
}

func (n *node) NodeGetVolumeStats(_ context.Context, req *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	if req.VolumePath == "" {
		return nil, invalid("missing volume path")
	}
	id, err := handle.ParseVolume(req.VolumeId)
	if err != nil {
		return nil, err
	}
	target, targetErr := resolveTarget(req.VolumePath)
	m, _, err := mountinfo.At(target)
	switch {
	case err != nil:
		return nil, err
	case targetErr != nil || !m.IsClaudeFS() || m.Root != id.Dir():
		return nil, cfs.Errorf("", cfs.NotFound, "volume %q is not published at %q", id, req.VolumePath)
	case !mountkeep.Served(m.Dev):
		return nil, cfs.Errorf("", cfs.Unavailable, "the mount of volume %q has no daemon", id)
	}
	if status, err := mountkeep.ReadStatus(m.Dev, mountkeep.QuerySession); err == nil && !status.Live {
		return nil, cfs.Errorf("", cfs.Unavailable, "the mount of volume %q has no live session", id)
	}
	// During an outage, at most one thread waits for each target.
	resp := &csi.NodeGetVolumeStatsResponse{}
	return resp, n.busy.do("statistics of "+target, func() (err error) {
		n.unpublisher.volumes.learn(m)
		resp.Usage, err = readUsage(target)
		return err
	})
}
