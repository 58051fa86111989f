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

# describe_sources DEB names the source package of busybox-static, and those that it was linked with.
describe_sources() {
  local source version
  echo "/bin/busybox is Debian's unmodified build of BusyBox (GPL-2.0), which includes the GNU C Library"
  echo "(LGPL-2.1). The licences are in /usr/share/common-licenses. The source is in these Debian packages:"
  # Built-Using has the form "NAME (= VERSION), ...".
  # shellcheck disable=SC2016 # dpkg-deb expands the fields.
  dpkg-deb --show --showformat '${source:Package} ${source:Version},${Built-Using}\n' "$1" | tr -d '(=)' | tr , '\n' |
    while read -r source version; do
      [[ -z $source ]] || printf '\n%s %s\n  https://snapshot.debian.org/package/%s/%s/\n' "$source" "$version" "$source" "$version"
    done
}

if [[ -z ${BUSYBOX:-} ]]; then
  (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root busybox-static) ||
    { echo "image: cannot download busybox-static: run apt-get update, or set BUSYBOX to a static busybox" >&2; exit 1; }
  dpkg-deb -x "$work"/*.deb "$work/deb"
  BUSYBOX=$(find "$work/deb" -type f -path '*/bin/busybox')
  install -D -m 644 -t "$root/usr/share/doc/busybox" "$work/deb/usr/share/doc/busybox-static/copyright"
  describe_sources "$work"/*.deb >"$root/usr/share/doc/busybox/SOURCE"
  # Debian's copyright files only refer to these texts.
  install -D -m 644 -t "$root/usr/share/common-licenses" /usr/share/common-licenses/{GPL-2,LGPL-2.1}
else
  echo "image: before you publish this image, add the licence and the source of $BUSYBOX" >&2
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
