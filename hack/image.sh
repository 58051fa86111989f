#!/usr/bin/env bash
# Usage: hack/image.sh FILE [NAME:TAG]
#
# Builds the CSI driver's image for this machine's architecture. The mount's guard needs a shell,
# which comes from Debian's busybox-static, or from the static program that BUSYBOX names.
# PROGRAMS names a directory with cfs and cfs-csi, to use instead of building them.
set -euo pipefail
(($#)) || { echo "usage: $0 FILE [NAME:TAG]" >&2; exit 2; }
out=$(realpath -m "$1")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
name=${2:-localhost/claudefs:$(sed -n 's/^const Current = "\(.*\)"$/\1/p' internal/version/version.go)}
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root

if [[ -z ${BUSYBOX:-} ]]; then
  (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root busybox-static) ||
    { echo "image: cannot download busybox-static: run apt-get update, or set BUSYBOX to a static busybox" >&2; exit 1; }
  dpkg-deb -x "$work"/*.deb "$work/deb"
  BUSYBOX=$(find "$work/deb" -type f -path '*/bin/busybox')
  install -D -m 644 -t "$root/usr/share/doc/busybox" "$work/deb/usr/share/doc/busybox-static/copyright"
fi
install -D "$BUSYBOX" "$root/bin/busybox"
for applet in $("$root/bin/busybox" --list); do
  [[ $applet == busybox ]] || ln -s busybox "$root/bin/$applet"
done
install -d -m 1777 "$root/tmp"
install -D -m 644 -t "$root/usr/share/doc/claudefs" LICENSE
if [[ -n ${PROGRAMS:-} ]]; then
  install "$PROGRAMS/cfs" "$PROGRAMS/cfs-csi" "$root/bin"
else
  CGO_ENABLED=0 go build -trimpath -ldflags=-w -o "$root/bin/" ./cmd/cfs ./cmd/cfs-csi
  CGO_ENABLED=0 hack/licenses.sh "$root/usr/share/doc/claudefs/licenses" ./cmd/cfs ./cmd/cfs-csi
fi

mkdir -p "${out%/*}"
hack/oci-archive.sh "$root" "$name" /bin/cfs-csi >"$out"
echo "created image $name: $out"
