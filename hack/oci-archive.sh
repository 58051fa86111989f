#!/usr/bin/env bash
# Usage: hack/oci-archive.sh ROOT NAME:TAG ENTRYPOINT... >IMAGE.tar
#
# Writes a reproducible OCI image archive for GOARCH, whose only layer is the directory ROOT.
set -euo pipefail
(($# >= 3)) || { echo "usage: $0 ROOT NAME:TAG ENTRYPOINT... >IMAGE.tar" >&2; exit 2; }
root=$1 name=$2
entrypoint=$(printf '"%s",' "${@:3}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/blobs/sha256"

archive() { tar --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 -c -C "$@"; }

# add_blob TYPE stores its input. It sets digest, and descriptor to the fields that refer to the blob.
add_blob() {
  cat >"$work/blob"
  digest=sha256:$(sha256sum <"$work/blob" | cut -d ' ' -f 1)
  descriptor=$(printf '"mediaType": "application/vnd.oci.image.%s", "digest": "%s", "size": %d' "$1" "$digest" "$(stat -c %s "$work/blob")")
  mv "$work/blob" "$work/blobs/${digest/://}"
}

shopt -s lastpipe
archive "$root" . | add_blob layer.v1.tar
layer=$descriptor
add_blob config.v1+json <<END
{"architecture": "$(go env GOARCH)", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["$digest"]},
 "config": {"Entrypoint": [${entrypoint%,}], "Env": ["PATH=/bin"]}}
END
add_blob manifest.v1+json <<END
{"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": {$descriptor}, "layers": [{$layer}]}
END
cat >"$work/index.json" <<END
{"schemaVersion": 2, "manifests": [{$descriptor,
 "annotations": {"io.containerd.image.name": "$name", "org.opencontainers.image.ref.name": "${name##*:}"}}]}
END
echo '{"imageLayoutVersion": "1.0.0"}' >"$work/oci-layout"
archive "$work" oci-layout index.json blobs
