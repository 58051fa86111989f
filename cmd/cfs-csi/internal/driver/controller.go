package driver

import (
	"cmp"
	"context"
	"log/slog"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/handle"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/provision"
)

const (
	// classParameter is the parameter of a StorageClass that names its class.
	classParameter = "class"
	// The provisioning sidecar adds these with --extra-create-metadata.
	namespaceParameter = "csi.storage.k8s.io/pvc/namespace"
	claimParameter     = "csi.storage.k8s.io/pvc/name"
)

type controller struct {
	csi.UnimplementedControllerServer
	volumes *provision.Provisioner
	open    []string // classes
	busy    busySet  // volume IDs and snapshot names
}

// ServeController serves the controller on a unix socket until ctx ends. open names the classes
// whose new volumes are open to all users of a mount.
func ServeController(ctx context.Context, socket string, volumes *provision.Provisioner, open []string, reg prometheus.Registerer, log *slog.Logger) error {
	return serve(ctx, socket, reg, log, func(s *grpc.Server) {
		csi.RegisterIdentityServer(s, identityServer{})
		csi.RegisterControllerServer(s, &controller{volumes: volumes, open: open})
	})
}

func (*controller) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	resp := &csi.ControllerGetCapabilitiesResponse{}
	for _, rpc := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		csi.ControllerServiceCapability_RPC_CLONE_VOLUME,
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
	} {
		resp.Capabilities = append(resp.Capabilities, &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: rpc}},
		})
	}
	return resp, nil
}

func (c *controller) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	name, nameErr := handle.ShortName(req.Name)
	source, sourceErr := parseSource(req.VolumeContentSource)
	if err := cmp.Or(nameErr, checkCapabilities(req.VolumeCapabilities), checkCapacity(req.CapacityRange),
		checkParameters(req.Parameters, classParameter), checkParameters(req.MutableParameters), sourceErr); err != nil {
		return nil, err
	}
	id := handle.Volume{Class: req.Parameters[classParameter], Name: name}
	volume := &csi.Volume{VolumeId: id.String(), ContentSource: req.VolumeContentSource}
	return &csi.CreateVolumeResponse{Volume: volume}, c.busy.do(id.String(), func() (err error) {
		volume.CapacityBytes, err = c.volumes.Create(ctx, provision.Request{
			Volume: id, Bytes: req.CapacityRange.GetRequiredBytes(), LimitBytes: req.CapacityRange.GetLimitBytes(), Source: source,
			Claim: provision.Claim{Namespace: req.Parameters[namespaceParameter], Name: req.Parameters[claimParameter]},
			Open:  slices.Contains(c.open, id.Class),
		})
		return err
	})
}

func parseSource(source *csi.VolumeContentSource) (id handle.Snapshot, err error) {
	if s := source.GetSnapshot(); s != nil {
		return handle.ParseSnapshot(s.SnapshotId)
	}
	if source != nil {
		id.Volume, err = handle.ParseVolume(source.GetVolume().GetVolumeId())
	}
	return id, err
}

func (c *controller) DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	id, err := handle.ParseVolume(req.VolumeId)
	if err != nil {
		return &csi.DeleteVolumeResponse{}, ignoreNotFound(err)
	}
	return &csi.DeleteVolumeResponse{}, c.busy.do(id.String(), func() error { return c.volumes.Delete(ctx, id) })
}

func (c *controller) ControllerExpandVolume(ctx context.Context, req *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	size := cmp.Or(req.CapacityRange.GetRequiredBytes(), req.CapacityRange.GetLimitBytes())
	if size == 0 {
		return nil, invalid("missing capacity range")
	}
	id, err := handle.ParseVolume(req.VolumeId)
	if err := cmp.Or(checkCapacity(req.CapacityRange), err); err != nil {
		return nil, err
	}
	resp := &csi.ControllerExpandVolumeResponse{}
	return resp, c.busy.do(id.String(), func() (err error) {
		resp.CapacityBytes, err = c.volumes.Expand(ctx, id, size)
		if limit := req.CapacityRange.LimitBytes; err == nil && limit != 0 && resp.CapacityBytes > limit {
			return cfs.Errorf("", cfs.Range, "volume %q has %d bytes, and cannot shrink", id, resp.CapacityBytes)
		}
		return err
	})
}

func (c *controller) ValidateVolumeCapabilities(ctx context.Context, req *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	unsupported := checkCapabilities(req.VolumeCapabilities)
	if len(req.VolumeCapabilities) == 0 {
		return nil, unsupported
	}
	id, err := handle.ParseVolume(req.VolumeId)
	if err == nil {
		err = c.volumes.Check(ctx, id)
	}
	if err != nil {
		return nil, err
	}
	if unsupported != nil {
		return &csi.ValidateVolumeCapabilitiesResponse{Message: unsupported.Error()}, nil
	}
	confirmed := &csi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: req.VolumeCapabilities}
	return &csi.ValidateVolumeCapabilitiesResponse{Confirmed: confirmed}, nil
}

func (c *controller) CreateSnapshot(ctx context.Context, req *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	name, nameErr := handle.ShortName(req.Name)
	volume, err := handle.ParseVolume(req.SourceVolumeId)
	if err := cmp.Or(nameErr, checkParameters(req.Parameters), err); err != nil {
		return nil, err
	}
	resp := &csi.CreateSnapshotResponse{}
	return resp, c.busy.do(name, func() error {
		s, err := c.volumes.CreateSnapshot(ctx, handle.Snapshot{Volume: volume, Name: name})
		resp.Snapshot = snapshotToPB(s)
		return err
	})
}

func (c *controller) DeleteSnapshot(ctx context.Context, req *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	id, err := handle.ParseSnapshot(req.SnapshotId)
	if err != nil {
		return &csi.DeleteSnapshotResponse{}, ignoreNotFound(err)
	}
	return &csi.DeleteSnapshotResponse{}, c.busy.do(id.Name, func() error { return c.volumes.DeleteSnapshot(ctx, id) })
}

// ListSnapshots uses the ID of the next snapshot as its token.
func (c *controller) ListSnapshots(ctx context.Context, req *csi.ListSnapshotsRequest) (*csi.ListSnapshotsResponse, error) {
	if req.MaxEntries < 0 {
		return nil, invalid("max_entries must not be negative")
	}
	if _, err := handle.ParseSnapshot(req.StartingToken); err != nil && req.StartingToken != "" {
		// CSI requires the code ABORTED.
		return nil, cfs.Errorf("", cfs.Busy, "invalid starting token %q", req.StartingToken)
	}
	found, err := c.volumes.Snapshots(ctx, func(id handle.Snapshot) bool {
		return id.String() >= req.StartingToken && (req.SnapshotId == "" || req.SnapshotId == id.String()) &&
			(req.SourceVolumeId == "" || req.SourceVolumeId == id.Volume.String())
	})
	resp := &csi.ListSnapshotsResponse{}
	if n := int(req.MaxEntries); n > 0 && n < len(found) {
		found, resp.NextToken = found[:n], found[n].ID.String()
	}
	for _, s := range found {
		resp.Entries = append(resp.Entries, &csi.ListSnapshotsResponse_Entry{Snapshot: snapshotToPB(s)})
	}
	return resp, err
}

func snapshotToPB(s provision.Snapshot) *csi.Snapshot {
	return &csi.Snapshot{
		SnapshotId: s.ID.String(), SourceVolumeId: s.ID.Volume.String(), SizeBytes: s.Bytes, CreationTime: timestamppb.New(s.Created), ReadyToUse: true,
	}
}
