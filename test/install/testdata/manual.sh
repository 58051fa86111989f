#!/usr/bin/env bash
# Follows the manual from bare hosts to an encrypted cluster, and through an import, a rolling
# restart and a shutdown. It runs the blocks that begin with "# On HOST, ...". The sandbox has no
# systemd or sshd, so functions stand in for systemctl, scp and ssh.
go build -o /usr/local/bin/ ./cmd/cfs
export REPO=$PWD
# shellcheck source=/dev/null
source test/install/testdata/hosts.sh
mkdir -p /backup /srv/projects /mnt/cfs
head -c 8M /dev/urandom >/srv/projects/data
mkdir -p /srv/projects/sub/.snapshots
ln /srv/projects/data /srv/projects/sub/.snapshots/link
declare -A number=([storage-1]=1 [storage-2]=2 [storage-3]=3 [client-1]=4 [gpu-1]=5 [gpu-2]=6)
for name in "${!number[@]}"; do
  add_host "${number[$name]}" "$name"
  ln -s "host${number[$name]}" "/var/tmp/$name"
  truncate -s 1G "/var/tmp/$name"/data/DRIVE-{1,2}
  # shellcheck disable=SC2154 # hosts.sh sets host
  echo "${host[${number[$name]}]}" >"/var/tmp/$name/pid"
  on "${number[$name]}" mount -t tmpfs -o mode=755 tmpfs /var/lib/claudefs # Each host must enrol.
done

scp() {
  local destination=${*: -1}
  cp "${@:1:$#-1}" "/var/tmp/${destination%:/etc/claudefs/}/etc"
}
ssh() { nsenter -t "$(<"/var/tmp/$1/pid")" -n -u -m bash -ec "${*:2}"; }
# systemctl runs the command of a packaged unit, and waits until it serves or has exited.
systemctl() {
  local unit=${*: -1} command
  local state=/data/$unit
  if [[ $1 == stop || $1 == restart ]]; then
    kill "$(<"$state.pid")" || [[ $unit == *@mnt-cfs ]] # An unmount ends the daemon.
    tail --pid="$(<"$state.pid")" -s 0.1 -f /dev/null
  fi
  [[ $1 != stop ]] || return 0
  read -ra command < <(sed -n 's|%f|/mnt/cfs|; s/^ExecStart=//p' "$REPO/packaging/${unit%mnt-cfs}.service")
  "${command[@]}" &
  echo $! >"$state.pid"
  if [[ $unit == *@mnt-cfs ]]; then await mountpoint /mnt/cfs; else await test -S /var/lib/cfs/node.sock; fi
}
export -f scp ssh systemctl await

# follow PAGE runs each block of a page on its hosts. A block can use the functions of earlier ones.
follow() {
  local blocks block name
  blocks=$(mktemp -d)
  awk -v dir="$blocks" '/^```/ {out = ""} /^# On / {out = sprintf("%s/%02d", dir, ++n)}
    out {gsub("/dev/disk/by-id", "/data"); print >out}' "$REPO/docs/$1"
  for block in "$blocks"/*; do
    read -ra names <"$block"
    for name in "${names[@]:2}"; do
      BASH_ENV=$blocks/.functions on "${number[${name%,}]}" timeout 180 bash -eux "$block"
    done
    sed -n '/^[a-z]*() {$/,/^}$/p' "$block" >>"$blocks/.functions"
  done
}

follow start/install.md
for n in 5 6; do
  on "$n" test -d /mnt/cfs/home
  on "$n" cfs umount /mnt/cfs
done
await compgen -G '/backup/*.cfsbackup'
for backup in /backup/*.cfsbackup; do
  on 1 cfs admin backup verify "$backup"
done
await on 4 sh -c 'ls -d /mnt/cfs/home/.snapshots/daily-*'
on 4 mkdir -p /mnt/cfs/projects/deleted-at-the-source
follow use/mount.md
follow use/jobs.md
follow operate/maintain.md
on 4 diff -r /srv/projects /mnt/cfs/projects
on 4 test /mnt/cfs/projects/data -ef /mnt/cfs/projects/sub/.snapshots/link

# A voter that has lost its data directory rejoins with a token in the same configuration file.
await on 1 sh -c 'cfs admin status | grep "HEALTH *healthy"'
on 3 bash -ec 'systemctl stop claudefs-server; rm -r /var/lib/cfs/*'
on 1 cfs admin voter remove 3 --wait --timeout 1m
echo "token = '$(on 1 cfs admin token create --role storage)'" >>/var/tmp/storage-3/etc/server.toml
on 3 bash -ec 'systemctl start claudefs-server'
await on 1 sh -c 'cfs admin status | grep "HEALTH *healthy"'
on 1 cfs admin voter add 3 --wait
