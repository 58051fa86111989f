package driver

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"os"
	"path"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/version"
)

// driverName is the name under which Kubernetes knows the driver.
const driverName = "csi.claudefs.io"

// codeOfKind omits the kinds that become codes.Internal.
var codeOfKind = map[cfs.Kind]codes.Code{
	cfs.Invalid: codes.InvalidArgument, cfs.Usage: codes.InvalidArgument,
	cfs.NotDir: codes.InvalidArgument, cfs.NameTooLong: codes.InvalidArgument,
	cfs.NotFound: codes.NotFound, cfs.Stale: codes.NotFound,
	cfs.Exists: codes.AlreadyExists, cfs.Busy: codes.Aborted, cfs.Range: codes.OutOfRange,
	cfs.Conflict: codes.FailedPrecondition, cfs.ReadOnly: codes.FailedPrecondition, cfs.Unsupported: codes.FailedPrecondition,
	cfs.TooBig: codes.ResourceExhausted, cfs.NoSpace: codes.ResourceExhausted, cfs.QuotaExceeded: codes.ResourceExhausted,
	cfs.Denied: codes.PermissionDenied, cfs.Access: codes.PermissionDenied,
	cfs.Unavailable: codes.Unavailable, cfs.NotLeader: codes.Unavailable,
	cfs.Overloaded: codes.Unavailable, cfs.NoSession: codes.Unavailable,
	cfs.Timeout: codes.DeadlineExceeded, cfs.Canceled: codes.Canceled,
}

// serve runs a gRPC server on a unix socket until ctx ends. It does not wait for handlers, which
// may be blocked in a mount.
func serve(ctx context.Context, socket string, reg prometheus.Registerer, log *slog.Logger, register func(*grpc.Server)) error {
	if info, err := os.Lstat(socket); err == nil && info.Mode().Type() == os.ModeSocket {
		_ = os.Remove(socket) // Listen reports a failure.
	}
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	seconds := newRequestMetric(reg)
	server := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (_ any, err error) {
		start := time.Now()
		defer func() {
			seconds.WithLabelValues(path.Base(info.FullMethod), status.Code(err).String()).Observe(time.Since(start).Seconds())
		}()
		resp, err := handler(ctx, req)
		if _, converted := status.FromError(err); converted {
			log.Debug("request served", "method", info.FullMethod, "took", time.Since(start))
			return resp, err
		}
		log.Warn("request failed", "method", info.FullMethod, "err", err)
		if ctx.Err() != nil { // The outcome is unknown.
			return nil, status.FromContextError(ctx.Err()).Err()
		}
		return nil, status.Error(cmp.Or(codeOfKind[cfs.KindOf(err)], codes.Internal), err.Error())
	}))
	register(server)
	defer context.AfterFunc(ctx, server.Stop)()
	log.Info("serving", "socket", socket)
	if err := server.Serve(listener); ctx.Err() == nil {
		return err
	}
	return nil
}

// busySet holds the keys that have a request in progress.
type busySet struct{ keys sync.Map }

// do calls f, unless another call with the same key is in progress.
func (s *busySet) do(key string, f func() error) error {
	if _, busy := s.keys.LoadOrStore(key, nil); busy {
		return cfs.Errorf("", cfs.Busy, "another request for %q is in progress", key)
	}
	defer s.keys.Delete(key)
	return f()
}

type identityServer struct {
	csi.UnimplementedIdentityServer
}

func (identityServer) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: driverName, VendorVersion: version.String()}, nil
}

func (identityServer) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	service := &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}
	expansion := &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{
		{Type: &csi.PluginCapability_Service_{Service: service}},
		{Type: &csi.PluginCapability_VolumeExpansion_{VolumeExpansion: expansion}},
	}}, nil
}

// Probe does not involve the cluster: a restart during an outage would not help.
func (identityServer) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

// probeTimeout is less than the timeout of the chart's probes.
const probeTimeout = 20 * time.Second

// Probe returns an error unless a controller or a node plugin responds on a unix socket.
func Probe(ctx context.Context, socket string) error {
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err = csi.NewIdentityClient(conn).Probe(ctx, &csi.ProbeRequest{})
	return err
}
