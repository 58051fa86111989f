#!/usr/bin/env bash
# Builds a deb, an rpm and a tar archive for each architecture into dist/. cfs-dev gets packages
# of its own. So does cfs-query, which needs a C++ toolchain, for this machine's architecture only.
# After "make smb", so does the Samba module: a deb for the installed version of Debian's Samba.
# The packages include the licences of their dependencies, and dist/SHA256SUMS lists them all.
#   usage: hack/package.sh ARCH...
# VERSION overrides the packages' version.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
(($#)) || { echo "usage: hack/package.sh ARCH..." >&2; exit 2; }
root=$PWD
umask 022
export CGO_ENABLED=0

# In a clone, the commits are numbered, so that newer packages upgrade older ones.
if [[ -z ${VERSION:-} ]]; then
  VERSION=$(sed -n 's/^const Current = "\(.*\)"$/\1/p' internal/version/version.go)
  : "${VERSION:?is missing from internal/version/version.go}"
  [[ ! -e .git ]] || VERSION+=+$(git rev-list --count HEAD).g$(git rev-parse --short HEAD)
fi
export VERSION=${VERSION//-/\~}
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
nfpm=$(go tool -modfile=packaging/tools.mod -n nfpm)
install -m 755 packaging/reload-units.sh "$work"

# build ARCH compiles the commands into $work/ARCH. cfs-csi is only in the container image.
build() {
  [[ -d $work/$1 ]] || go list ./cmd/... | grep -v /cfs-csi | GOOS=linux GOARCH=$1 xargs go build -trimpath -ldflags=-w -o "$work/$1/"
}

# document PROGRAM SHARE writes a program's manual pages and completions.
document() {
  local name=${1##*/}
  mkdir -p "$2"/{man/man8,bash-completion/completions,fish/vendor_completions.d,zsh/site-functions}
  "$1" man-pages "$2/man/man8"
  "$1" completion bash >"$2/bash-completion/completions/$name"
  "$1" completion fish >"$2/fish/vendor_completions.d/$name.fish"
  "$1" completion zsh >"$2/zsh/site-functions/_$name"
}

# The files that do not depend on the architecture. The commands generate some of them.
host=$(go env GOHOSTARCH)
build "$host"
common=$work/common share=$work/common/share dev=$work/dev
mkdir -p "$common/sbin"
for program in "$work/$host"/*; do
  if [[ $program == */cfs-dev ]]; then document "$program" "$dev/share"; else document "$program" "$share"; fi
done
echo ".so man8/cfs-mount.8" >"$share/man/man8/mount.fuse.cfs.8"
gzip -9n {"$share","$dev/share"}/man/man8/*
ln -s ../bin/cfs "$common/sbin/mount.fuse.cfs"
ln -s ../bin/cfs "$common/sbin/umount.fuse.cfs"
install -D -m 644 -t "$share/claudefs/monitoring" deploy/monitoring/{alerts.yml,grafana.json}
install -m 644 packaging/{keepalived,needrestart}.conf "$share/claudefs"
install -D -m 644 -t "$common/lib/systemd/system" packaging/*.{service,timer}
install -D -m 644 -t "$share/doc/claudefs/examples" packaging/*.toml
packaging/manual.sh "$share/doc/claudefs"
install -D -m 644 -t "$dev/lib/systemd/system" packaging/dev/*.service
install -D -m 644 -t "$dev/share/doc/claudefs-dev/examples" packaging/dev/*.toml

# add_licenses PACKAGE ARCH adds the licences of the commands in a package's tree.
add_licenses() {
  local tree=$work/$1_${VERSION}_linux_$2
  local commands=("$tree"/bin/*)
  install -D -m 644 -t "$tree/share/doc/$1" LICENSE
  GOOS=linux GOARCH=$2 hack/licenses.sh "$tree/share/doc/$1/licenses" "${commands[@]/#*\//./cmd/}"
}

# pack PACKAGE ARCH CONFIG writes the three formats of the files in $work/PACKAGE_VERSION_linux_ARCH.
pack() {
  local name=$1_${VERSION}_linux_$2 format
  rm -f dist/"$1"_*_"$2".{deb,rpm,tar.gz}
  for format in deb rpm; do
    (cd "$work/$name" && ARCH=$2 "$nfpm" package --config "$root/packaging/$3" --packager "$format" \
      --target "$root/dist/$1_${VERSION}_$2.$format")
  done
  tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -czf "dist/$name.tar.gz" "$name"
  echo "created archive: $root/dist/$name.tar.gz"
}

# needed PREFIX prints the newest symbol version with that prefix that cfs-query requires.
needed() {
  LC_ALL=C readelf --version-info bin/cfs-query | sed -nE "s/.*Name: $1_([0-9.]+) .*/\1/p" | sort -V | tail -n 1
}

# pack_samba writes the deb of the Samba module. Its version includes Samba's, so that a rebuild for a
# newer Samba is an upgrade.
pack_samba() {
  local tree=$work/claudefs-samba samba
  samba=$(dpkg-query -W -f '${Version}' samba-libs)
  hack/build-smb.sh "$tree/claudefs.so"
  gzip -9n <gateway/smb/vfs_claudefs.8 >"$tree/vfs_claudefs.8.gz"
  install -m 644 gateway/smb/COPYING "$tree"
  rm -f dist/claudefs-samba_*_"$host".deb
  (cd "$tree" && ARCH=$host MULTIARCH=$(gcc -print-multiarch) SAMBA_VERSION=$samba SAMBA_SUFFIX=samba${samba#*:} \
    "$nfpm" package --config "$root/packaging/nfpm-samba.yaml" --packager deb --target "$root/dist/claudefs-samba_${VERSION}_$host.deb")
}

mkdir -p dist
for arch; do
  build "$arch"
  tree=$work/claudefs_${VERSION}_linux_$arch
  cp -a "$common" "$tree"
  cp -a "$work/$arch" "$tree/bin"
  dev_tree=$work/claudefs-dev_${VERSION}_linux_$arch
  cp -a "$dev" "$dev_tree"
  mkdir "$dev_tree/bin"
  mv "$tree/bin/cfs-dev" "$dev_tree/bin"
  add_licenses claudefs "$arch"
  add_licenses claudefs-dev "$arch"
  pack claudefs "$arch" nfpm.yaml
  pack claudefs-dev "$arch" nfpm-dev.yaml

  [[ $arch == "$host" ]] || continue
  [[ ! -e bin/claudefs.so || -n ${SAMBA_SOURCE:-} ]] || pack_samba
  if hack/build-query.sh -trimpath; then
    install -D -t "$work/claudefs-query_${VERSION}_linux_$arch/bin" bin/cfs-query
    CGO_ENABLED=1 add_licenses claudefs-query "$arch"
    GLIBC=$(needed GLIBC) GLIBCXX=$(needed GLIBCXX) GCC=$(g++ -dumpversion) pack claudefs-query "$arch" nfpm-query.yaml
  elif (($? != 3)); then
    exit 1
  fi
done
hack/checksums.sh
