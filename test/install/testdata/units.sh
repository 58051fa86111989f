#!/usr/bin/env bash
# Runs under the systemd of systemd.sh, and uses the packaged units as the manual does.
set -eux
await() {
  local end=$((SECONDS + 40))
  until "$@"; do
    ((SECONDS < end)) || return 1
    sleep 0.1
  done
}
mounted() { grep -q " $1 .* fuse.cfs " /proc/self/mountinfo; }
not() { ! "$@"; }
instance() { systemd-escape --path "$1"; }
in_state() { [[ $(systemctl show -P SubState "$1") == "$2" ]]; }
crash() {
  kill -KILL "$(systemctl show -P MainPID "$1")"
  await in_state "$1" auto-restart
}

cd /etc/claudefs
truncate -s 512M /run/drive
printf '%s\n' 'cluster-id = "lab"' 'seed-nodes = ["127.0.0.1"]' 'data-dir = "/var/lib/cfs"' 'device = ["/run/drive"]' >server.toml
systemctl start claudefs-server
create_token() { cfs admin token create --role client >client-token; }
await create_token
printf '%s\n' 'server = ["127.0.0.1"]' 'token = "@/etc/claudefs/client-token"' >mount.toml
cfs admin volume create /team-a

# A file of settings applies under its escaped name, and under that name without backslashes.
for pair in '/mnt/plain mnt-plain' '/mnt/a-b mnt-a\x2db' '/mnt/c-d mnt-cx2dd' '/mnt/é[1] mnt-\xc3\xa9\x5b1\x5d'; do
  read -r point name <<<"$pair"
  echo CFS_MOUNT_PATH=/team-a >"mount-$name.env"
  systemctl start "claudefs-mount@$(instance "$point")"
  [[ $(findmnt -no SOURCE "$point") == *:/team-a ]]
done

purge=claudefs-purge@$(instance /team-a)
not systemctl start "$purge"
echo 'PURGE_FLAGS="--older-than 30d"' >"purge-$(instance /team-a).env"
systemctl start "$purge"

# An open file survives a reload and a crash.
unit=claudefs-mount@$(instance /mnt/a-b)
echo text >/mnt/a-b/file
sync /mnt/a-b/file
mkfifo /run/opened /run/resume
{ : >/run/opened && : </run/resume && cat; } </mnt/a-b/file >/run/read &
: </run/opened
systemctl reload "$unit"
crash "$unit"
await in_state "$unit" running
: >/run/resume
wait $!
[[ $(</run/read) == text ]]

# A stop after a crash leaves no mount that blocks its users.
crash "$unit"
systemctl stop "$unit"
await in_state "${unit/mount/unmount}" dead
not mounted /mnt/a-b
systemctl start "$unit"
systemctl stop "$unit"
not mounted /mnt/a-b

# With --keep-mounted, a stop does leave the mount for the next daemon.
echo CFS_MOUNT_KEEP_MOUNTED=true >mount-mnt-kept.env
systemctl start claudefs-mount@mnt-kept
systemctl stop claudefs-mount@mnt-kept
await in_state claudefs-unmount@mnt-kept dead
mounted /mnt/kept
systemctl start claudefs-mount@mnt-kept
[[ $(</mnt/kept/team-a/file) == text ]]

# The management server is not ready with a client's certificate, and is with the server's.
printf '%s\n' CFS_MGMT_SERVER=127.0.0.1 CFS_MGMT_IDENTITY_DIR=/var/lib/claudefs/lab >mgmt.env
not systemctl start claudefs-mgmt
systemctl stop claudefs-mgmt
echo CFS_MGMT_SERVER=unix:/var/lib/cfs/node.sock >mgmt.env
systemctl start claudefs-mgmt
