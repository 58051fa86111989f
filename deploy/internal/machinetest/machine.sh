#!/usr/bin/env bash
# Builds the container's root directory and becomes its systemd. The caller has unshared all
# namespaces but the network and the user namespace.
#   usage: machine.sh WORK DEBIAN TEST_BINARY ADDRESS...
set -euo pipefail
work=$1 debian=$2 binary=$3 root=$1/root
shift 3
mount -t tmpfs tmpfs "$work"
mkdir -p "$work"/{upper/usr/local/bin,work,root}
cp -a "$debian/." "$work/upper"
cp "$binary" "$work/upper/usr/local/bin/test-binary"
mount -t overlay overlay -o "lowerdir=/,upperdir=$work/upper,workdir=$work/work" "$root"
for dir in dev run root etc/systemd/system etc/ssh var/log; do
  mkdir -p "$root/$dir"
  mount -t tmpfs -o mode=755 tmpfs "$root/$dir"
done
cp -a /dev/{null,zero,full,random,urandom,tty,fuse} "$root/dev"
ln -s pts/ptmx "$root/dev/ptmx" # PrivateDevices needs it.
# systemd must not change the kernel's settings.
mount -t proc proc "$root/proc"
mount --bind -o ro "$root/proc/sys" "$root/proc/sys"
mount -t sysfs -o ro sysfs "$root/sys"
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
cd "$root"
mkdir .old
pivot_root . .old
umount -l /.old
cd /

# These are the only units.
mkdir -p /units /etc/ssh/sshd_config.d
cp /usr/lib/systemd/system/{ssh.service,systemd-journald.socket} /units
for target in sysinit basic sockets network-online shutdown; do
  printf '[Unit]\nDefaultDependencies=no\n' >"/units/$target.target"
done
printf '[Unit]\nWants=systemd-journald.service ssh.service\n' >/units/multi-user.target
cat >/units/systemd-journald.service <<'UNIT'
[Unit]
DefaultDependencies=no
Requires=systemd-journald.socket
After=systemd-journald.socket
Before=sysinit.target

[Service]
Type=notify
ExecStart=/usr/lib/systemd/systemd-journald
StandardOutput=null
FileDescriptorStoreMax=1000
UNIT

cp /usr/share/openssh/sshd_config /etc/ssh
for address; do
  ip address replace "$address/32" dev lo
  echo "ListenAddress $address" >>/etc/ssh/sshd_config
done
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
getent passwd sshd >/dev/null || echo 'sshd:x:65000:65534::/run/sshd:/usr/sbin/nologin' >>/etc/passwd
tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id

exec setpriv --bounding-set -sys_boot,-sys_module,-sys_time env -i container=claudefs-test \
  SYSTEMD_UNIT_PATH=/etc/systemd/system:/run/systemd/system:/units SYSTEMD_GENERATOR_PATH=/nonexistent \
  /usr/lib/systemd/systemd --system --unit=multi-user.target
