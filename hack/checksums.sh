#!/usr/bin/env bash
# Writes dist/SHA256SUMS for the packages and the image in dist/.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../dist"
export LC_ALL=C
shopt -s extglob failglob

sha256sum claudefs*.@(deb|rpm|tar|tar.gz) >SHA256SUMS
echo "created checksums: $PWD/SHA256SUMS"
