#!/usr/bin/env bash
# Runs "cfs-perf bench nfs" with NFS-Ganesha, in new namespaces with their own rpcbind.
#   usage: hack/bench-nfs.sh [FLAG..]
set -euo pipefail
export PATH="$PATH:/usr/sbin:/sbin"
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for tool in ganesha.nfsd rpcbind; do
  command -v "$tool" >/dev/null || { echo "bench-nfs: $tool not found: install nfs-ganesha and nfs-ganesha-vfs" >&2; exit 1; }
done
# The PID namespace ends rpcbind together with the benchmark.
exec unshare --net --mount --pid --fork --kill-child --mount-proc bash -ec '
  mount -t tmpfs tmpfs /run
  mkdir /run/rpcbind
  ip link set lo up
  ip addr add 127.0.0.2/8 dev lo # NFS-Ganesha parses no IPv4 address if 127.0.0.1 is the only one.
  rpcbind
  bin/cfs-perf bench nfs --ganesha ganesha.nfsd "$@"' bench-nfs "$@"
