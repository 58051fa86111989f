package demo

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

const (
	// envFile is the shell script in the cluster's directory that points commands at the cluster.
	envFile = "env"
	// envHeader is its first line.
	envHeader = "# ClaudeFS demo cluster. Load this file with the shell's \"source\" command.\n"
	// adminDir holds the administrator's certificate that envFile names.
	adminDir = "admin.identity"
)

// publish prepares a cluster that stays running for its users: it opens the mount to everyone, as
// /tmp is, and writes envFile. Devices and keys stay readable only by root.
func publish(ctx context.Context, c *cluster.Cluster, m *cluster.Mount, tls bool) error {
	const op = "prepare the demo cluster"
	dir, err := os.Stat(c.Dir())
	if err == nil {
		err = errors.Join(os.Chmod(c.Dir(), dir.Mode()|0o011), os.Chmod(m.Point, fs.ModeSticky|0o777))
	}
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	text := envHeader + export("CFS_SERVER", strings.Join(c.Addrs(), ",")) + export("CFS_MOUNT", m.Point)
	if tls {
		identity := filepath.Join(c.Dir(), adminDir)
		if err := c.Enrol(ctx, cfs.RoleAdmin, identity); err != nil {
			return err
		}
		text += export("CFS_IDENTITY_DIR", identity) + "unset CFS_TLS\n"
	} else {
		text += export("CFS_TLS", "off") + "unset CFS_IDENTITY_DIR\n"
	}
	if port := nfsPort(c); port != "" {
		text += export("CFS_NFS_PORT", port)
	} else {
		text += "unset CFS_NFS_PORT\n"
	}
	s3, err := s3Env(ctx, c)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(c.Dir(), envFile), []byte(text+s3), 0o644); err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	return nil
}

// checkEnvFile returns an error if dir has a file named envFile that the demo did not write.
func checkEnvFile(dir string) error {
	path := filepath.Join(dir, envFile)
	if text, err := os.ReadFile(path); !errors.Is(err, fs.ErrNotExist) && !strings.HasPrefix(string(text), envHeader) {
		return cfs.Errorf(path, cfs.Exists, "the demo would overwrite this file: choose another --dir")
	}
	return nil
}

// destroy removes the files of publish, and then the cluster.
func destroy(c *cluster.Cluster) error {
	err := os.RemoveAll(filepath.Join(c.Dir(), adminDir))
	if checkEnvFile(c.Dir()) == nil {
		err = errors.Join(err, os.RemoveAll(filepath.Join(c.Dir(), envFile)))
	}
	return errors.Join(err, c.Destroy())
}

func export(name, value string) string { return "export " + name + "=" + shellQuote(value) + "\n" }

// shellQuote returns text as one word of a shell command.
func shellQuote(text string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-,:"
	if strings.Trim(text, plain) == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// instructions tells the user how to use and stop a published cluster.
func instructions(c *cluster.Cluster, m *cluster.Mount, binary string) string {
	text := fmt.Sprintf("mounted:   %s\nservers:   %s\nuse it:    source %s; %s admin status\nstop it:   %[4]s demo down --dir %s\n",
		m.Point, c.AdminAddr(1), shellQuote(filepath.Join(c.Dir(), envFile)), shellQuote(binary), shellQuote(c.Dir()))
	if port := nfsPort(c); port != "" {
		text += fmt.Sprintf("NFS:       mount -t nfs -o vers=4.1,port=%s 127.0.0.1:/ MOUNTPOINT\n", port)
	}
	if g := c.Gateway(s3Name); g != nil {
		text += fmt.Sprintf("S3:        http://%s, with the keys in env; buckets are the directories in %s\n", g.Addr, filepath.Join(m.Point, s3Name))
	}
	for dir := c.Dir(); dir != "/"; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && info.Mode()&0o001 == 0 {
			return text + fmt.Sprintf("note:      other users cannot reach the mount, because they cannot enter %s\n", dir)
		}
	}
	return text
}
