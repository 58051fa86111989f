#!/usr/bin/env bash
# Runs the NFSv4.1 and NFSv4.2 server tests of pynfs against the gateway of a demo cluster. Its argument is the suite's directory
# (https://github.com/kofemann/pynfs), after `./setup.py build`. Further arguments replace the selection of tests.
# PYTHON names an interpreter that has the modules ply and gssapi.
set -euo pipefail
suite=${1:?usage: hack/pynfs.sh DIRECTORY-OF-PYNFS [TEST...]}
suite=$(cd "$suite" && pwd)
shift
# Left out: keeping an expired client's state, restarts by hand, delegations, and a test that expects a lease to end on time.
(($#)) || set -- all nocourteous noreboot nodeleg noEID9
[[ -f $suite/nfs4.1/xdrdef/nfs4_const.py ]] || { echo "pynfs: $suite is not built: run ./setup.py build in it" >&2; exit 1; }
# shellcheck source=/dev/null
source "$(dirname "$0")/inmount.sh"

CFS_DEMO_ARGS="--with nfs ${CFS_DEMO_ARGS:-}" inmount_up
# shellcheck source=/dev/null
source "${base:?}/c/env"
mkdir "${mnt:?}/pynfs"
cd "$suite/nfs4.1"
"${PYTHON:-/usr/bin/python3}" testserver.py "127.0.0.1:${CFS_NFS_PORT:?}/pynfs" --minorversion 2 --maketree --rundeps --hidepass "$@" 2>&1 |
  grep -v '^INFO ' | tee "$base/out"
# The suite's exit status does not reflect failed tests. ALLOC1 to ALLOC3 fail because ALLOCATE is not supported.
grep -qE '^Of those: .* [1-9][0-9]* Passed' "$base/out"
! grep -E ': FAILURE$' "$base/out" | grep -qvE '^ALLOC[123] '
