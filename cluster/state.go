package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
)

// StateFile is the name of the state file in a cluster's directory.
const StateFile = "cluster.json"

// stateVersion is the version of the state file's form.
const stateVersion = 2

// state is what the state file holds: all that belongs to the cluster.
type state struct {
	Version         int      `json:"version"`
	ClusterID       string   `json:"cluster_id"`
	Binary          string   `json:"binary"`
	Devices         int      `json:"devices"`
	DeviceSizeBytes int64    `json:"device_size_bytes"`
	ServerArgs      []string `json:"server_args,omitempty"`
	TLS             bool     `json:"tls,omitempty"`
	MountArgs       []string `json:"mount_args,omitempty"`
	Nodes           []*node  `json:"nodes"`
	Mounts          []*Mount `json:"mounts,omitempty"`
	Network         *network `json:"network,omitempty"`

	Gateways      []*Gateway `json:"gateways,omitempty"`
	MasterKeyFile string     `json:"master_key_file,omitempty"`

	SMBServers []*SMBServer `json:"smb_servers,omitempty"`

	HasSecret bool `json:"has_secret,omitempty"` // the servers have a bootstrap secret
}

func (s *state) save(dir string) error { return writeJSON(filepath.Join(dir, StateFile), s) }

// writeJSON replaces a file atomically with the encoding of doc.
func writeJSON(path string, doc any) error {
	op := "write " + path
	raw, err := json.MarshalIndent(doc, "", "\t")
	if err != nil {
		return cfs.E(op, cfs.Invalid, err)
	}
	if err := os.WriteFile(path+".new", append(raw, '\n'), 0o600); err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	return nil
}

// readOwnFile reads a state file, unless another user owns it. Such a file names programs to run,
// processes to kill and paths to remove, so its author would gain the caller's privileges.
func readOwnFile(path string) ([]byte, error) {
	// This check covers symbolic links, and names the owner of a file that the caller cannot open.
	if err := checkOwner(os.Lstat(path)); err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	// The directory's owner may have replaced the file since the first check.
	if err := checkOwner(f.Stat()); err != nil {
		return nil, err
	}
	return io.ReadAll(f)
}

// checkOwner returns an error if a stat call has failed, or has found another user's file.
func checkOwner(info fs.FileInfo, err error) error {
	if err != nil {
		return err
	}
	uid := int(info.Sys().(*syscall.Stat_t).Uid)
	if uid == os.Geteuid() {
		return nil
	}
	owner := fmt.Sprintf("uid %d", uid)
	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		owner = fmt.Sprintf("%s (%s)", u.Username, owner)
	}
	return cfs.Errorf("", cfs.Permission, "the cluster belongs to %s: run the command as that user", owner)
}

// loadState reads the state file of a cluster's directory.
func loadState(dir string) (*state, error) {
	path := filepath.Join(dir, StateFile)
	op := "read " + path
	raw, err := readOwnFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, cfs.Errorf(op, cfs.NotFound, "no cluster was started in %s", dir)
	}
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	s := new(state)
	if err := json.Unmarshal(raw, s); err != nil {
		return nil, cfs.E(op, cfs.Corrupt, err)
	}
	if s.Version != stateVersion {
		return nil, cfs.Errorf(op, cfs.Corrupt, "unsupported version %d, want %d", s.Version, stateVersion)
	}
	for i, n := range s.Nodes {
		if n == nil || n.ID != i+1 {
			return nil, cfs.Errorf(op, cfs.Corrupt, "node %d is missing", i+1)
		}
	}
	for _, m := range s.Mounts {
		if m == nil || m.Name == "" || m.Name != filepath.Base(m.Name) {
			return nil, cfs.Errorf(op, cfs.Corrupt, "invalid mount name")
		}
	}
	for _, g := range s.Gateways {
		if g == nil || !validGatewayName(g.Name) {
			return nil, cfs.Errorf(op, cfs.Corrupt, "invalid gateway name")
		}
	}
	for _, server := range s.SMBServers {
		if server == nil || !validGatewayName(server.Name) {
			return nil, cfs.Errorf(op, cfs.Corrupt, "invalid SMB server name")
		}
	}
	return s, nil
}
