#!/usr/bin/env bash
# Runs the commands of the README and the first pages, which install the deb. Then it checks that
# and the other packages, and runs the installed demo from another directory.
ARCHES=$(go env GOHOSTARCH)
export ARCHES DEMO=short GOBIN=/var/tmp/gobin
umount /etc/claudefs
rm -rf /etc/claudefs

# The continuous integration runs these targets as steps of its own, so they are only planned.
make() {
  case $* in
  test | test-all | demo) command make --dry-run "$@" >/dev/null ;;
  *) command make "$@" ;;
  esac
}
# The commands are the indented lines outside fenced blocks. restricted.sh runs the fenced ones.
sed -n '/^\x60\{3\}/,//d; s/^    //p' README.md docs/start/install.md >/var/tmp/readme-commands
# shellcheck source=/dev/null
(source /var/tmp/readme-commands)
apt-get install -y ./dist/claudefs-*.deb

version=$(dpkg-query -W -f '${Version}' claudefs)
for program in /usr/bin/cfs{,-conduit,-dev,-perf,-query,-s3,-storaged}; do
  [[ $("$program" --version) == *" ${version%%+*}"* ]]
done

for rpm in dist/claudefs{,-dev,-query}_*.rpm; do
  [[ $(od -An -N4 -tx1 "$rpm") == " ed ab ee db" ]]
done
mkdir /var/tmp/tar
tar -xf dist/claudefs_*.tar.gz -C /var/tmp/tar --strip-components=1
cmp /var/tmp/tar/sbin/mount.fuse.cfs /usr/bin/cfs
dpkg-deb -x dist/claudefs_*.deb /var/tmp/deb # Some systems exclude manuals from the installation.
zgrep -F 'seed-nodes' /var/tmp/deb/usr/share/man/man8/cfs-server.8.gz
zgrep -F 'cfs-query-top-users' /var/tmp/deb/usr/share/man/man8/cfs-query.8.gz
zgrep -F 'cfs-admin-status' /var/tmp/deb/usr/share/man/man8/cfs-admin.8.gz

bash test/install/testdata/notices.sh
cmp packaging/needrestart.conf /etc/needrestart/conf.d/claudefs.conf

# cfs-dev is in a package of its own.
[[ $(dpkg --search /usr/bin/cfs-dev) == claudefs-dev:* && ! -e /var/tmp/tar/bin/cfs-dev ]]
[[ $(dpkg --listfiles claudefs-dev) == */cfs-dev-watch.8.gz* ]]

# The Samba module's package. "make install-test" runs "make smb" first.
dpkg-deb -x dist/claudefs-samba_*.deb /var/tmp/samba
cmp /var/tmp/samba/usr/lib/*/samba/vfs/claudefs.so bin/claudefs.so
zcmp /var/tmp/samba/usr/share/man/man8/vfs_claudefs.8.gz gateway/smb/vfs_claudefs.8
grep -F 'GNU GENERAL PUBLIC LICENSE' /var/tmp/samba/usr/share/doc/claudefs-samba/copyright
dpkg-deb -f dist/claudefs-samba_*.deb Depends | grep -F "samba-libs (= $(dpkg-query -W -f '${Version}' samba-libs))"

# Nothing may depend on the source tree from here on.
repo=$PWD
cd /
export PATH=/usr/bin:$PATH
mount -t tmpfs tmpfs "$repo"
bash -c 'source /usr/share/bash-completion/completions/cfs && complete -p cfs'
cfs __complete server j | grep '^join'
if command -v systemd-analyze; then
  [[ -z $(systemd-analyze verify --man=no claudefs-server.service claudefs-nfs.service claudefs-s3.service claudefs-conduit.service claudefs-mgmt.service claudefs-backup.service claudefs-backup.timer claudefs-purge@scratch.service claudefs-purge@scratch.timer claudefs-dev-watch.service claudefs-mount@mnt-cfs.service claudefs-unmount@mnt-cfs.service 2>&1 | sed -n /claudefs/p) ]]
fi
# Every key in the packaged configuration files is valid.
mkdir /var/tmp/etc
cp /var/tmp/deb/usr/share/doc/claudefs/examples/nfs.toml /etc/claudefs
for name in server mount nfs s3 conduit mgmt backup dev; do
  sed -E 's/^#([a-z])/\1/; s/"@[^"]*"/"x"/' "/etc/claudefs/$name.toml" >"/var/tmp/etc/$name.toml"
done
rm /etc/claudefs/nfs.toml
{ CFS_CONFIG_DIR=/var/tmp/etc cfs server --log-level x 2>&1 || true; } | grep -e --log-level
{ CFS_CONFIG_DIR=/var/tmp/etc cfs mount /mnt --transport x 2>&1 || true; } | grep -e --transport
{ CFS_CONFIG_DIR=/var/tmp/etc cfs nfs --log-level x 2>&1 || true; } | grep -e --log-level
{ CFS_CONFIG_DIR=/var/tmp/etc cfs mgmt --log-level x 2>&1 || true; } | grep -e --log-level
{ CFS_CONFIG_DIR=/var/tmp/etc cfs backup list '' 2>&1 || true; } | grep 'repository is empty'
{ CFS_CONFIG_DIR=/var/tmp/etc cfs-s3 --log-level x 2>&1 || true; } | grep -e --log-level
{ CFS_CONFIG_DIR=/var/tmp/etc cfs-conduit --log-level x 2>&1 || true; } | grep -e --log-level
{ CFS_CONFIG_DIR=/var/tmp/etc cfs-dev up --provider x 2>&1 || true; } | grep 'unknown provider'

dir=$(mktemp -d -p /var/tmp)
cfs demo up --dir "$dir" --device-size 1GB --with mgmt
(
  # shellcheck source=/dev/null
  source "$dir/env"
  setpriv --reuid 65534 --regid 65534 --clear-groups sh -c "echo mine >$CFS_MOUNT/file"
  mount -t fuse.cfs "$CFS_SERVER:/" /mnt
  [[ $(</mnt/file) == mine ]]
  umount /mnt
  timeout 120 sh -c "until cfs query largest | grep '^/file '; do sleep 0.2; done"
  if grep -a 'cfs1[.][a-z0-9]' /proc/[0-9]*/cmdline; then exit 1; fi
)
cfs demo down --dir "$dir"
cfs demo | tee /var/tmp/demo-output
grep 'All data verified' /var/tmp/demo-output

dpkg --purge claudefs-dev claudefs-samba claudefs-query claudefs
[[ ! -e /usr/bin/cfs && ! -e /usr/bin/cfs-dev && ! -e /usr/bin/cfs-query && ! -L /usr/sbin/mount.fuse.cfs && ! -e /etc/claudefs ]]
