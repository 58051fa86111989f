#!/usr/bin/env bash
# Usage: hack/kubernetes-deps.sh DIR
#
# Puts the programs and images that "make kubernetes" needs into DIR, unless they are there. It
# installs nothing on the machine. The sidecars are built from source, so no registry is needed.
set -euo pipefail
dir=$(realpath -m "${1:?usage: $0 DIR}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
sidecars=test/kubernetes/testdata/sidecars
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$dir/images"

if [[ ! -x $dir/tools/bin/helm ]]; then
  command -v micromamba >/dev/null || { echo "kubernetes: install micromamba, which provides Kubernetes and Helm" >&2; exit 1; }
  micromamba create -q -y -p "$dir/tools" --override-channels -c conda-forge \
    kubernetes-{server,node,client}=1.34 kubernetes-helm etcd
fi
if [[ ! -d $dir/debian ]]; then
  (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root containerd runc containernetworking-plugins busybox-static)
  for deb in "$work"/*.deb; do dpkg-deb -x "$deb" "$work/debian"; done
  mv "$work/debian" "$dir"
fi
install -D "$(find "$dir/debian" -type f -path '*/bin/busybox')" "$work/pause/sleep"
hack/oci-archive.sh "$work/pause" localhost/pause:test /sleep 86400 >"$dir/images/pause.tar"

! cmp -s "$sidecars/go.mod" "$dir/sidecars.mod" || exit 0
echo "kubernetes: building the sidecars, which takes several minutes"
# They compile faster without optimization.
CGO_ENABLED=0 go -C "$sidecars" build -buildvcs=false -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' -o "$dir/sidecars/" tool
for name in provisioner resizer snapshotter; do
  install -D "$dir/sidecars/csi-$name" "$work/sidecar/sidecar"
  hack/oci-archive.sh "$work/sidecar" "localhost/$name:test" /sidecar >"$dir/images/$name.tar"
done
api=$(go -C "$sidecars" list -m -f '{{.Dir}}' github.com/kubernetes-csi/external-snapshotter/client/v8)
install -D -m 644 -t "$dir/crds" "$api"/config/crd/*.k8s.io_*.yaml
cp "$sidecars/go.mod" "$dir/sidecars.mod"
