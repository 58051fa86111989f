#!/usr/bin/env bash
# Installs what hack/vm-test.sh needs: an emulator, its tools and keepalived from Debian, and
# Debian's kernels and NFS client tools, which are only unpacked into a cache directory and never
# installed on this machine. Does nothing when all is there.
# CFS_VM_KERNELS lists the kernel series. The default is the two that Debian 12 ships, and Debian
# 11's 5.10, which comes from the same mirror.
set -euo pipefail
export PATH="$PATH:/usr/sbin:/sbin"
cache=${CFS_VM_CACHE:-${XDG_CACHE_HOME:-${HOME:?vm-deps: HOME is not set: set CFS_VM_CACHE}/.cache}/claudefs/vm}

# command : Debian package
needs=(
  qemu-system-x86_64:qemu-system-x86
  busybox:busybox-static
  cpio:cpio
  modprobe:kmod
  mkfs.ext4:e2fsprogs
  xz:xz-utils
  zstd:zstd
  keepalived:keepalived
  curl:curl
)
missing=()
for need in "${needs[@]}"; do
  command -v "${need%%:*}" >/dev/null || missing+=("${need#*:}")
done
kernels=()
for series in ${CFS_VM_KERNELS:-6.1 6.12 5.10}; do
  compgen -G "$cache/linux-image-$series.*/ready" >/dev/null || kernels+=("$series")
done
# Installing these would start rpcbind on this machine.
nfs=(nfs-common rpcbind libtirpc3 libtirpc-common libwrap0 libnsl2 netbase)
[[ ! -e $cache/nfs-client.tar ]] || nfs=()
((${#missing[@]} + ${#kernels[@]} + ${#nfs[@]})) || exit 0

command -v apt-get >/dev/null || { echo "vm-deps: apt-get not found: install the missing packages manually (${missing[*]:-none}), and unpack a Debian linux-image package into $cache" >&2; exit 1; }
export DEBIAN_FRONTEND=noninteractive
((EUID)) || apt-get update -qq # else what it names may be gone
if ((${#missing[@]})); then
  ((EUID == 0)) || { echo "vm-deps: run as root, or install these packages manually: ${missing[*]}" >&2; exit 1; }
  echo "vm-deps: installing ${missing[*]}"
  apt-get install -y -qq --no-install-recommends "${missing[@]}"
fi
((${#kernels[@]} + ${#nfs[@]})) || exit 0

mkdir -p "$cache"
work=$(mktemp -d "$cache/unpack.XXXXXX")
trap 'rm -rf "$work"' EXIT
if ((${#nfs[@]})); then
  echo "vm-deps: unpacking ${nfs[*]} into $cache"
  (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root "${nfs[@]}")
  for deb in "$work"/*.deb; do
    dpkg-deb -x "$deb" "$work/tree"
  done
  tar -C "$work/tree" --exclude=./usr/share --exclude=systemd --exclude=udev -cf "$work/nfs-client.tar" .
  mv "$work/nfs-client.tar" "$cache"
fi

# use_suite SUITE sets apt_options to another suite of this machine's Debian mirror. The package
# lists stay in the work directory, so the machine's own apt never sees that suite.
use_suite() {
  local mirror state=$work/apt
  # shellcheck disable=SC2016 # apt expands the field
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
  [[ -n $mirror ]] || { echo "vm-deps: apt has no Debian mirror for $1: run apt-get update, or list other series in CFS_VM_KERNELS" >&2; exit 1; }
  mkdir -p "$state/lists/partial" "$state/parts"
  echo "deb [arch=amd64 signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" >"$state/sources.list"
  apt_options=(-o "Dir::Etc::SourceList=$state/sources.list" -o "Dir::Etc::SourceParts=$state/parts"
    -o "Dir::State::Lists=$state/lists" -o "Dir::Cache=$state" -o Dir::State::Status=/dev/null)
  apt-get update -qq -o APT::Sandbox::User=root "${apt_options[@]}"
}

for series in "${kernels[@]}"; do
  rm -rf "${work:?}"/*
  apt_options=()
  [[ $series != 5.10 ]] || use_suite bullseye
  # The default kernel and each newer series have a metapackage that names the current build.
  package=$(apt-cache "${apt_options[@]}" depends --important linux-image-amd64 "linux-image-$series-amd64" 2>/dev/null |
    sed -nE "s/^ *Depends: (linux-image-${series//./\\.}\..*)$/\1/p" | tail -n 1) || true
  [[ -n $package ]] || { echo "vm-deps: apt has no Linux $series: run apt-get update, or list other series in CFS_VM_KERNELS" >&2; exit 1; }
  echo "vm-deps: unpacking $package into $cache"
  (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root "${apt_options[@]}" "$package")
  mkdir "$work/tree"
  dpkg-deb -x "$work"/*.deb "$work/tree"
  version=${package#linux-image-}
  mods=$work/tree/lib
  [[ -d $mods ]] || mods=$work/tree/usr/lib
  # modprobe and depmod take the directory that holds lib/modules.
  depmod -b "${mods%/lib}" "$version"
  # Decompress the kernel here: under emulation that takes longer than the rest of the boot.
  packed=$(echo "$work"/tree/boot/vmlinuz-*)
  for how in '\xfd7zXZ\x00:xz -dcq --single-stream' '\x28\xb5\x2f\xfd:zstd -dcq' '\x1f\x8b\x08:gzip -dcq'; do
    while read -r at; do
      # The decompressor fails on the bytes after the kernel, so check the output instead.
      tail -c "+$((at + 1))" "$packed" | ${how#*:} >"$work/vmlinux" 2>/dev/null || true
      if [[ $(head -c 4 "$work/vmlinux" | tail -c 3) == ELF ]]; then
        mv "$work/vmlinux" "$work/tree/vmlinux"
        break 2
      fi
    done < <(LC_ALL=C grep -aboP "${how%%:*}" "$packed" | LC_ALL=C cut -d: -f1)
  done
  [[ -e $work/tree/vmlinux ]] || echo "vm-deps: $packed has an unknown compression format: it will boot slowly" >&2
  touch "$work/tree/ready" # Last step: a tree without this file is unpacked again.
  rm -rf "${cache:?}/$package"
  mv "$work/tree" "$cache/$package"
done
