package posix

import (
	bin "encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// overlayUser owns the lower layer's "user" directory.
const overlayUser = 1234

// overlayLower fills a directory of the lower layer.
const overlayLower = `
mkdir -p tree/sub gone/sub moved/sub read-only sticky late-dir
for f in append rename replace unlink relink chmod link setid kept-id cut-id emptied-id grown-id group-id acl-id late tree/sub/f gone/sub/f moved/sub/f sticky/f; do
	echo $f >$f
done
ln -s append symlink; ln link link2; mkfifo fifo; chmod 1777 sticky
`

// overlayChanges makes overlayfs copy up, create over whiteouts, and hide and redirect directories.
const overlayChanges = `
echo more >>append; echo more >>tree/sub/f; echo more >>link; chmod 600 chmod fifo
echo more >>setid; touch kept-id; truncate -s 2 cut-id; : >emptied-id; fallocate -l 9 grown-id
rm -r late late-dir
cp -p append copied; cp -a tree copied-tree; echo more >>group-id
cp --attributes-only --preserve=mode kept-id acl-id
mv rename renamed; echo new >tmp; mv tmp replace; mv symlink symlink2; mv moved tree/moved
rm unlink; echo again >unlink; rm relink; ln append relink; ln -s x rename
rm sticky/f; echo again >sticky/f
rm -r gone; mkdir gone; echo new >gone/new; rmdir read-only; mkdir -m 555 read-only
tar cf t.tar tree; rm -r tree/sub; tar xf t.tar; rm t.tar
`

// overlayListing describes a tree.
const overlayListing = `
find . -mindepth 1 -printf '%p %y %m %U %l\n' | sort
find . -type f | sort | xargs grep -a ''
`

// shell runs a script in a directory, and returns its output.
func shell(t *testing.T, attr *syscall.SysProcAttr, dir, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", "cd "+dir+"\n"+script)
	cmd.SysProcAttr = attr
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("in %s: %v\n%s", dir, err, out)
	}
	return string(out)
}

func sameLines(t *testing.T, when, got, want string) {
	t.Helper()
	only := func(a, b string) []string {
		others := strings.Split(b, "\n")
		return slices.DeleteFunc(strings.Split(a, "\n"), func(line string) bool { return slices.Contains(others, line) })
	}
	if got != want {
		t.Errorf("%s: extra lines %q, missing lines %q", when, only(got, want), only(want, got))
	}
}

// TestOverlayUpperLayer makes the same changes in overlays whose upper layers are on a tmpfs and on
// a mount. It then mounts the second overlay again through another mount.
func TestOverlayUpperLayer(t *testing.T) {
	testkit.Slow(t)
	if harness.InIdleChild(t) {
		return
	}
	a, b := harness.TwoMounts(t, harness.Start(t, nil))
	local := t.TempDir()
	for _, dir := range []string{local, a.Point, filepath.Dir(a.Point)} {
		must(t, os.Chmod(filepath.Dir(dir), 0o755)) // for overlayUser
	}
	must(t, unix.Mount("tmpfs", local, "tmpfs", 0, "mode=755"))
	defer func() { must(t, unix.Unmount(local, 0)) }()
	for _, dir := range []string{"root", "user"} {
		must(t, os.MkdirAll(local+"/lower/"+dir, 0o755))
		shell(t, nil, local+"/lower/"+dir, overlayLower)
	}
	shell(t, nil, local, fmt.Sprintf("mkdir merged; chown -hR %d:%[1]d lower/user; chmod 4755 lower/*/*id", overlayUser))
	shell(t, nil, local, "chgrp 0 lower/user/group-id lower/user/acl-id; chmod 2666 lower/*/group-id lower/*/acl-id")
	capability := bin.LittleEndian.AppendUint64(nil, 1<<unix.CAP_NET_RAW<<32|0x02000001) // vfs_cap_data
	capability = append(capability, make([]byte, 12)...)
	for _, dir := range []string{"root", "user"} {
		must(t, unix.Setxattr(local+"/lower/"+dir+"/kept-id", "security.capability", capability, 0))
	}
	user := &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: overlayUser, Gid: overlayUser}}
	layers := func(dir, options string) string {
		return fmt.Sprintf("lowerdir=%s/lower,upperdir=%s/upper,workdir=%[2]s/work,%s", local, dir, options)
	}

	for i, options := range []string{"redirect_dir=off", "redirect_dir=on,metacopy=on,index=on", "userxattr,volatile"} {
		t.Run(options, func(t *testing.T) {
			list := func(point string, change bool) string {
				dir := fmt.Sprint(point, "/", i)
				shell(t, nil, point, fmt.Sprintf("mkdir -p %d/upper %[1]d/work; rm -rf %[1]d/work/work/incompat", i))
				must(t, unix.Mount("overlay", local+"/merged", "overlay", 0, layers(dir, options)))
				defer func() { must(t, unix.Unmount(local+"/merged", 0)) }()
				if change {
					shell(t, nil, local+"/merged/root", overlayChanges)
					shell(t, user, local+"/merged/user", overlayChanges)
					// cp has set these modes through ACLs.
					shell(t, user, local+"/merged/root", "cat copied copied-tree/sub/f")
					// With fresh attributes of the work directory, the daemon repeats the kernel's checks.
					for _, step := range []string{"touch late", "mkdir -m 555 late-dir"} {
						shell(t, nil, strings.Replace(dir, a.Point, b.Point, 1), "touch work/*")
						shell(t, user, local+"/merged/user", step)
					}
					// The user has gained nothing outside the overlay.
					shell(t, user, dir, "if mkdir work/work/x || touch upper/x; then exit 1; fi")
				}
				for _, dir := range []string{"root", "user"} {
					_, err := unix.Getxattr(local+"/merged/"+dir+"/kept-id", "security.capability", nil)
					must(t, err)
				}
				// The options show the features that the kernel has turned off.
				granted := shell(t, nil, local, "grep ' "+local+"/merged ' /proc/mounts")
				return strings.ReplaceAll(granted, dir, "") + shell(t, nil, local+"/merged", overlayListing)
			}
			sameLines(t, "after the changes", list(a.Point, true), list(local, true))
			sameLines(t, "through another mount", list(b.Point, false), list(local, false))
		})
	}

	t.Run("user namespace", func(t *testing.T) {
		// Group 0 is not mapped.
		shell(t, nil, local, fmt.Sprintf("chgrp %d lower/user/group-id lower/user/acl-id", overlayUser))
		ids := []syscall.SysProcIDMap{{HostID: overlayUser, Size: 1}}
		rootless := &syscall.SysProcAttr{
			Cloneflags: unix.CLONE_NEWUSER | unix.CLONE_NEWNS, UidMappings: ids, GidMappings: ids,
			Credential: &syscall.Credential{NoSetGroups: true},
		}
		list := func(point string) string {
			dir := point + "/rootless"
			shell(t, nil, point, fmt.Sprintf("mkdir -p %s/upper %[1]s/work; chown -R %d:%[2]d %[1]s", dir, overlayUser))
			options := strings.Replace(layers(dir, "userxattr"), "/lower,", "/lower/user,", 1)
			return shell(t, rootless, local, "mount -t overlay -o "+options+" overlay merged; cd merged"+overlayChanges+overlayListing)
		}
		sameLines(t, "after the changes", list(a.Point), list(local))
	})
}
