package demo

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/claudefs/claudefs/cluster"
)

const (
	// smbName is the name of the demo's SMB server.
	smbName = "smb"
	// smbShare is the name of its share.
	smbShare = "cfs"
)

// startSMB starts an smbd that shares the whole mount with this machine.
func startSMB(ctx context.Context, c *cluster.Cluster, m *cluster.Mount, module string) error {
	_, err := c.StartSMB(ctx, smbName, cluster.SMBSpec{Module: module, Shares: []cluster.SMBShare{{Name: smbShare, Path: m.Point}}})
	return err
}

// smbEnv returns the lines of envFile for SMB clients.
func smbEnv(c *cluster.Cluster) (string, error) {
	s := c.SMBServer(smbName)
	if s == nil {
		return "unset CFS_SMB_PORT CFS_SMB_USER CFS_SMB_PASSWORD\n", nil
	}
	password, err := exportPrivately(filepath.Dir(s.ConfigPath()), export("CFS_SMB_PASSWORD", s.Password))
	return export("CFS_SMB_PORT", s.Port()) + export("CFS_SMB_USER", cluster.SMBUser) + "unset CFS_SMB_PASSWORD\n" + password, err
}

// smbInstructions returns the line of the instructions for SMB, or "" if there is no server.
func smbInstructions(c *cluster.Cluster) string {
	s := c.SMBServer(smbName)
	if s == nil {
		return ""
	}
	return fmt.Sprintf("SMB:       smbclient //127.0.0.1/%s -p %s -U \"$CFS_SMB_USER%%$CFS_SMB_PASSWORD\"\n", smbShare, s.Port())
}
