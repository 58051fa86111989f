package cluster

import (
	"os"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
)

// masterKeyBytes is the size of the key that Spec.Encrypt creates.
const masterKeyBytes = 32

// ownKeyFile returns the path of the key that Spec.Encrypt creates. The name contains the cluster
// ID, so that removing the cluster cannot remove a key that the user put in its directory.
func (c *Cluster) ownKeyFile() string {
	return filepath.Join(c.spec.Dir, "generated-"+filepath.Base(c.st.ClusterID)+".key")
}

// prepareMasterKey records the Spec's key file, and creates one if the Spec asks for that.
func (c *Cluster) prepareMasterKey() error {
	path := c.spec.MasterKeyFile
	if path == "" && c.spec.Encrypt {
		path = c.ownKeyFile()
		if err := os.WriteFile(path, []byte(randomToken(masterKeyBytes)+"\n"), 0o600); err != nil {
			return cfs.E("create "+path, cfs.KindOf(err), err)
		}
	}
	return c.SetMasterKeyFile(path)
}

// MasterKeyFile returns the servers' --master-key-file, or "" if they have none.
func (c *Cluster) MasterKeyFile() string { return c.st.MasterKeyFile }

// SetMasterKeyFile sets --master-key-file for the servers that start from now on. An empty path
// leaves the flag out.
func (c *Cluster) SetMasterKeyFile(path string) (err error) {
	if path != "" {
		if path, err = filepath.Abs(path); err != nil {
			return cfs.E("find the master key file", cfs.KindOf(err), err)
		}
	}
	c.st.MasterKeyFile = path
	return nil
}
