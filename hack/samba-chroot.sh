#!/usr/bin/env bash
# Runs a command of this source tree with the Samba of another Debian release. It needs root.
#   usage: hack/samba-chroot.sh SUITE COMMAND...    (for example: trixie make smbtorture)
# The first call installs the release into a cache directory, from the machine's Debian mirror or
# from DEBIAN_MIRROR. The chroot shares Go and its caches with the machine, but has its own bin/.
set -euo pipefail
export PATH="$PATH:/usr/sbin:/sbin" DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8

die() {
  echo "samba-chroot: $1" >&2
  exit 1
}

[[ $# -ge 2 && $1 =~ ^[a-z]+$ ]] || die "usage: $0 SUITE COMMAND..."
((EUID == 0)) || die "run as root"
# All mounts and processes end with the namespaces.
(($$ == 1)) || exec unshare --mount --pid --kill-child --mount-proc "$0" "$@"
trap 'exit 1' INT TERM

cd -P "$(dirname "${BASH_SOURCE[0]}")/.."
suite=$1
root=${XDG_CACHE_HOME:-$HOME/.cache}/claudefs/debian-$suite
mkdir -p "$root" bin
exec 9>"$root.lock"
flock 9

if [[ ! -e $root/ready ]]; then
  hack/deps.sh chroot
  # shellcheck disable=SC2016 # apt expands the field.
  mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)}
  [[ -n $mirror ]] || die "apt has no Debian mirror: run apt-get update, or set DEBIAN_MIRROR"
  echo "samba-chroot: installing Debian $suite into $root"
  rm -rf --one-file-system "$root"
  debootstrap --variant=minbase "$suite" "$root" "$mirror" >"$root.log" || die "debootstrap failed: see $root.log"
  # This keeps packages from starting their services.
  printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
  touch "$root/ready"
fi

goroot=$(go env GOROOT)
GOCACHE=$(go env GOCACHE) GOMODCACHE=$(go env GOMODCACHE)
export GOCACHE GOMODCACHE GOFLAGS="${GOFLAGS:-} -buildvcs=false"
mkdir -p "$GOCACHE" "$GOMODCACHE" "$root/var/cache/claudefs-bin" "$root/run/samba"
# Tests create mount namespaces, for which the root must be a mount point.
mount --bind "$root" "$root"
for dir in /dev /proc /sys "$PWD" "$goroot" "$GOCACHE" "$GOMODCACHE"; do
  mkdir -p "$root$dir"
  mount --rbind "$dir" "$root$dir"
done
mount --bind "$root/var/cache/claudefs-bin" "$root$PWD/bin"
cp /etc/hosts /etc/resolv.conf "$root/etc"

inside() { chroot "$root" env -u TMPDIR -C "$PWD" "PATH=$goroot/bin:/usr/sbin:/usr/bin" "$@"; }

if [[ ! -e $root/samba-ready ]]; then
  inside apt-get update -qq
  inside apt-get install -y -qq --no-install-recommends make samba samba-testsuite
  touch "$root/samba-ready"
fi
exec 9>&-
inside "${@:2}"
