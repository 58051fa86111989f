#!/usr/bin/env bash
# Runs a command in the guest of "hack/vm.sh --tap" after making the guest an NFS client.
#   usage: hack/vm-nfs-client.sh ADDRESS/BITS SERVER-ADDRESS SERVER-NAME COMMAND [ARG..]
set -euo pipefail
export PATH="$PATH:/usr/sbin:/sbin"
[[ -e /run/vm/job ]] || { echo "vm-nfs-client: this script changes /etc, so it runs only in the guest of hack/vm.sh" >&2; exit 2; }
(($# > 3)) || { echo "usage: hack/vm-nfs-client.sh ADDRESS/BITS SERVER-ADDRESS SERVER-NAME COMMAND [ARG..]" >&2; exit 2; }
cache=${CFS_VM_CACHE:-${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/claudefs/vm}
[[ -e $cache/nfs-client.tar ]] || { echo "vm-nfs-client: the NFS tools are not in $cache: run make deps-vm" >&2; exit 1; }

tar -xf "$cache/nfs-client.tar" -C / --keep-directory-symlink --skip-old-files
ip addr add "$1" dev eth0
ip link set eth0 up
printf '%s\n' "127.0.0.1 localhost" "${1%/*} $HOSTNAME" "$2 $3" >/etc/hosts
printf '%s: files\n' passwd group hosts services protocols rpc >/etc/nsswitch.conf
echo "_rpc:x:65533:65534::/run/rpcbind:/bin/false" >>/etc/passwd

# NFSv3 locks need both daemons.
rm -rf /var/lib/nfs
mkdir -p /run/rpcbind /var/lib/nfs/{sm,sm.bak}
rpcbind
rpc.statd --no-notify
exec "${@:4}"
