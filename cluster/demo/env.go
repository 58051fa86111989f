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
	"github.com/claudefs/claudefs/sdk"
)

const (
	// envFile is the shell script in the cluster's directory that points commands at the cluster.
	envFile = "env"
	// envHeader is its first line.
	envHeader = "# ClaudeFS demo cluster. Load this file with the shell's \"source\" command.\n"
	// adminDir holds the administrator's certificate that envFile names.
	adminDir = "admin.identity"
)

// grantAccess enrols the administrator, and creates dirs in the cluster with the mode of /tmp.
func grantAccess(ctx context.Context, s *cluster.Sites, opt Options, dirs ...string) error {
	// User 0 owns the root directory. The SDK can act as that user without root or a mount.
	cfg := sdk.Config{Servers: s.A.Addrs(), DisableTLS: !opt.TLS, User: &sdk.User{}, Logger: opt.Logger}
	if opt.TLS {
		cfg.IdentityDir = filepath.Join(s.A.Dir(), adminDir)
		if err := enrolAdmin(ctx, s, cfg.IdentityDir); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	client, err := sdk.Dial(ctx, cfg)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		err = errors.Join(err, client.MkdirAll(ctx, dir, 0o755), client.Chmod(ctx, dir, fs.ModeSticky|0o777))
	}
	return errors.Join(err, client.Close(ctx))
}

// publish lets every user enter the directories of the sites, and writes envFile. Devices, keys
// and logs stay readable only by their owner.
func publish(ctx context.Context, s *cluster.Sites, tls bool) error {
	const op = "prepare the demo cluster"
	for _, site := range clustersOf(s) {
		if err := makeSearchable(site.Dir()); err != nil {
			return cfs.E(op, cfs.KindOf(err), err)
		}
	}
	c := s.A
	text := envHeader + exportSite(c, "")
	if s.B != nil {
		text += exportSite(s.B, "_B")
	} else {
		text += "unset CFS_SERVER_B CFS_MOUNT_B\n"
	}
	if tls {
		text += export("CFS_IDENTITY_DIR", filepath.Join(c.Dir(), adminDir)) + "unset CFS_TLS\n"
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
	smb, err := smbEnv(c)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(c.Dir(), envFile), []byte(text+s3+smb+mgmtEnv(c)), 0o644); err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	return nil
}

func mountPoint(c *cluster.Cluster) string { return filepath.Join(c.Dir(), MountName) }

// makeSearchable lets every user enter dir, if the caller may change its mode.
func makeSearchable(dir string) error {
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	err = os.Chmod(dir, info.Mode()|0o011)
	if errors.Is(err, fs.ErrPermission) {
		return nil // The owner of a shared directory decides who enters it.
	}
	return err
}

// exportSite returns the lines of envFile for a site's servers and mount.
func exportSite(c *cluster.Cluster, suffix string) string {
	return export("CFS_SERVER"+suffix, strings.Join(c.Addrs(), ",")) + export("CFS_MOUNT"+suffix, mountPoint(c))
}

// checkDir returns an error if opt.Dir has files that the demo would overwrite or later remove.
func checkDir(opt Options) error {
	if _, err := os.Lstat(filepath.Join(opt.Dir, cluster.StateFile)); err == nil {
		return nil // The files belong to a cluster, and cluster.Start says how to remove it.
	}
	names := []string{adminDir, "faults"} // Destroying a cluster removes its fault directory.
	for _, name := range []string{MountName, MountName + ".log", MountName + ".identity"} {
		names = append(names, name)
		if opt.TwoSites {
			names = append(names, filepath.Join(cluster.SiteB, name))
		}
	}
	for _, name := range names {
		path := filepath.Join(opt.Dir, name)
		if _, err := os.Lstat(path); err == nil {
			return cfs.Errorf(path, cfs.Exists, "already exists, and the demo needs this name: move it away or choose another --dir")
		}
	}
	return checkEnvFile(opt.Dir)
}

// checkEnvFile returns an error if dir has a file named envFile that the demo did not write.
func checkEnvFile(dir string) error {
	path := filepath.Join(dir, envFile)
	if text, err := os.ReadFile(path); !errors.Is(err, fs.ErrNotExist) && !strings.HasPrefix(string(text), envHeader) {
		return cfs.Errorf(path, cfs.Exists, "the demo would overwrite this file: choose another --dir")
	}
	return nil
}

// destroy removes the demo's own files, and then the sites.
func destroy(s *cluster.Sites) error {
	c := s.A
	err := os.RemoveAll(filepath.Join(c.Dir(), adminDir))
	if checkEnvFile(c.Dir()) == nil {
		err = errors.Join(err, os.RemoveAll(filepath.Join(c.Dir(), envFile)))
	}
	for _, site := range clustersOf(s) {
		err = errors.Join(err, removePlaceholder(site))
	}
	return errors.Join(err, s.Destroy())
}

func export(name, value string) string { return "export " + name + "=" + shellQuote(value) + "\n" }

// exportPrivately writes lines with secrets to a file in dir that only this user can read. It
// returns the line that loads them from envFile, which every user can read.
func exportPrivately(dir, lines string) (string, error) {
	path := filepath.Join(dir, "credentials")
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = os.WriteFile(path, []byte(lines), 0o600)
	}
	if err != nil {
		return "", cfs.E("store the credentials", cfs.KindOf(err), err)
	}
	return fmt.Sprintf("if [ -r %s ]; then . %[1]s; fi\n", shellQuote(path)), nil
}

// shellQuote returns text as one word of a shell command.
func shellQuote(text string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-,:"
	if strings.Trim(text, plain) == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// instructions tells the user how to use and stop a published cluster. noMount is the reason why it
// has no mount, or "".
func instructions(s *cluster.Sites, binary, noMount string) string {
	c := s.A
	mount, buckets := "mounted:   "+mountPoint(c), filepath.Join(mountPoint(c), s3Name)
	if noMount != "" {
		mount, buckets = "no mount:  "+noMount, "the cluster's /"+s3Name
	}
	text := fmt.Sprintf("%s\nservers:   %s\nuse it:    source %s; %s admin status\nstop it:   %[4]s demo down --dir %s\n",
		mount, c.AdminAddr(1), shellQuote(filepath.Join(c.Dir(), envFile)), shellQuote(binary), shellQuote(c.Dir()))
	if s.B != nil {
		where := mountPoint(s.B)
		if noMount != "" {
			where = s.B.AdminAddr(1)
		}
		text += fmt.Sprintf("site B:    %s; see %s admin replication status\n", where, shellQuote(binary))
	}
	if port := nfsPort(c); port != "" {
		text += fmt.Sprintf("NFS:       mount -t nfs -o vers=4.1,port=%s 127.0.0.1:/ MOUNTPOINT\n", port)
	}
	if g := c.Gateway(s3Name); g != nil {
		text += fmt.Sprintf("S3:        http://%s, with the keys in env; buckets are the directories in %s\n", g.Addr, buckets)
	}
	text += smbInstructions(c) + mgmtInstructions(c, binary)
	if noMount != "" {
		return text + noMountInstructions(c, binary)
	}
	if os.Geteuid() != 0 {
		return text + "note:      other users cannot reach the mount, because it was made without root\n"
	}
	for dir := c.Dir(); dir != "/"; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && info.Mode()&0o001 == 0 {
			return text + fmt.Sprintf("note:      other users cannot reach the mount, because they cannot enter %s\n", dir)
		}
	}
	return text
}
