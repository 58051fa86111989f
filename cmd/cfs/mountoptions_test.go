package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestGenericMountOptions(t *testing.T) {
	const contexts = `context="u:r:t:s0:c1,c2",rootcontext=u:r:t`
	for text, want := range map[string]fuse.Options{
		"sync":                  {Sync: true},
		"sync,dirsync,async":    {DirSync: true},
		"stream":                {Stream: true},
		"idmap":                 {IDMap: true},
		"nosymfollow":           {NoSymfollow: true},
		"nosymfollow,symfollow": {},
		"noatime,strictatime":   {},
		"noatime,nostrictatime,norelatime,nodiratime":         {NoAtime: true},
		"lazytime,nolazytime,iversion,noiversion,mand,nomand": {},
		contexts + ",ro": {SecurityContext: contexts, ReadOnly: true},
	} {
		f, _, err := applied(text, false)
		if err != nil || f.Options != want {
			t.Errorf("%s: got %+v (%v), want %+v", text, f.Options, err, want)
		}
		daemon, _, err := applied(strings.Join(f.words, ","), false)
		if err != nil || daemon.Options != want {
			t.Errorf("%s: the daemon gets %+v (%v), want %+v", text, daemon.Options, err, want)
		}
	}
	if f, _, err := applied("commit_on_close", false); err != nil || !f.Options.CommitOnClose {
		t.Errorf("commit_on_close: got %+v (%v)", f.Options, err)
	}
	for _, text := range []string{"sync=1", "context", "context=", `context="a,ro`} {
		if _, _, err := applied(text, false); cfs.KindOf(err) != cfs.Usage {
			t.Errorf("%s: got %v, want a usage error", text, err)
		}
	}
}

// TestGenericOptionsReachTheKernel mounts with the mount helper and through fusermount3.
func TestGenericOptionsReachTheKernel(t *testing.T) {
	needMount(t)
	testkit.NeedPrograms(t, "unshare", "setpriv", "findmnt", "fusermount3")
	s := startServer(t, "cfs", "server")
	const script = `bin=$1 addr=$2 point=$3; dir=$(dirname $point)
ln -s $bin/cfs $dir/mount.fuse.cfs
helper() { $dir/mount.fuse.cfs $addr:/ $point -o tls=off,log_file=$dir/log,$1 2>&1 || echo "status $?"; }
show() { findmnt -n -o OPTIONS --mountpoint $point; }
helper sync,dirsync,nosymfollow,lazytime,strictatime; show
ln -s . $point/link; ls $point/link/ 2>&1 || true
helper remount,ro; show
$bin/cfs umount $point
helper rw; helper remount,sync; helper remount,dirsync
$bin/cfs umount $point
helper sync,cache_dir=$dir/cache,write_passthrough

mknod $dir/fuse c 10 229; chmod 666 $dir/fuse; mount --bind $dir/fuse /dev/fuse
export XDG_RUNTIME_DIR=$dir
chown 65534:65534 $dir $point
as() { setpriv --reuid=65534 --regid=65534 --clear-groups "$@"; }
as $bin/cfs mount $point --tls=off --server $addr --log-file $dir/user.log \
  -o sync,dirsync,lazytime,strictatime,nodiratime
show
as $bin/cfs umount $point
`
	sameLines(t, inNamespaces(t, script, filepath.Dir(testkit.Install(t, "cfs")), s.addr, mountDir(t)), []string{
		"rw,nosuid,nodev,relatime,nosymfollow,sync,dirsync,*",
		"*Too many levels of symbolic links",
		"ro,nosuid,nodev,relatime,sync,dirsync,*",
		"*unmount and mount again", "status 32",
		"*unmount and mount again", "status 32",
		"*option sync: cannot be combined with --write-passthrough", "status 1",
		"rw,nosuid,nodev,relatime,sync,dirsync,user_id=65534,*",
	})
}
