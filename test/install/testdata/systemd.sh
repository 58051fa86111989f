#!/usr/bin/env bash
# Boots systemd as process 1 of a container, and runs a script in it. The container has a
# copy-on-write view of this machine, a network of its own, and no services but the packaged ones.
#   usage: systemd.sh WORK CFS PACKAGING SCRIPT
set -euo pipefail
export PATH=$PATH:/usr/sbin:/sbin
work=$1 cfs=$2 packaging=$(realpath "$3") script=$(realpath "$4")

if [[ ${5:-} == init ]]; then
  mount -t tmpfs tmpfs "$work"
  mkdir "$work"/{upper,work,root}
  mount -t overlay -o "lowerdir=/,upperdir=$work/upper,workdir=$work/work" overlay "$work/root"
  cd "$work/root"
  for dir in dev run tmp mnt etc/systemd/system etc/claudefs usr/local/bin var/lib var/log units generators; do
    mkdir -p $dir
    mount -t tmpfs -o mode=755 tmpfs $dir
  done
  cp -a /dev/{null,zero,full,random,urandom,tty,fuse} dev
  ln -s pts/ptmx dev/ptmx
  cp "$cfs" usr/local/bin/cfs
  cp "$script" run/test.sh
  cp "$packaging"/*.{service,timer} usr/lib/systemd/system/systemd-journald.socket units
  for target in sysinit basic sockets timers network-online remote-fs shutdown umount; do
    printf '%s\n' '[Unit]' DefaultDependencies=no >units/$target.target
  done
  printf '%s\n' '[Unit]' Wants=systemd-journald.service >units/multi-user.target
  printf '%s\n' '[Unit]' DefaultDependencies=no {Requires,After}=systemd-journald.socket '[Service]' Type=notify \
    ExecStart=/usr/lib/systemd/systemd-journald StandardOutput=null >units/systemd-journald.service
  tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
  # systemd must not change the kernel's settings.
  mount -t proc proc proc
  mount --bind -o ro proc/sys proc/sys
  mount -t sysfs -o ro sysfs sys
  mount -t cgroup2 cgroup2 sys/fs/cgroup
  mkdir .old
  pivot_root . .old
  umount -l /.old
  cd /
  mount --make-rshared /
  ip link set lo up
  exec setpriv --bounding-set -sys_boot,-sys_module,-sys_time env -i container=test SYSTEMD_GENERATOR_PATH=/generators \
    SYSTEMD_UNIT_PATH=/etc/systemd/system:/run/systemd/system:/units /usr/lib/systemd/systemd --system --unit=multi-user.target
fi

hierarchy=$(findmnt -fnt cgroup2 -o TARGET) || true
if [[ -z $hierarchy ]] || ! group=$(mktemp -d "$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/cfs-test-XXXXXX"); then
  echo "cannot create a control group for systemd"
  exit 77
fi
(
  echo $BASHPID >"$group/cgroup.procs"
  exec unshare --cgroup --pid --fork --kill-child --mount --net --uts --ipc bash "$0" "$@" init
) &
container=$!
cleanup() {
  kill -KILL $container || true
  for _ in {1..100}; do
    if find "$group" -depth -type d -delete 2>/dev/null; then return; fi
    sleep 0.1
  done
}
trap cleanup EXIT
trap 'exit 130' INT

inside() { nsenter -t "$init" -a env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/run "$@"; }
booted() {
  read -r init _ <"/proc/$container/task/$container/children" || true
  [[ -n $init && $(<"/proc/$init/comm") == systemd ]] && inside systemctl -q is-active multi-user.target
}
until booted 2>/dev/null; do
  kill -0 $container
  sleep 0.1
done
# In the background, so that a signal does not wait for it.
inside bash /run/test.sh &
wait $! || {
  inside journalctl -n 60 --no-pager
  exit 1
}
