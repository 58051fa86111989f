#!/usr/bin/env bash
# Runs the tests that need an NVMe device or an older kernel in the guest of hack/vm.sh. Builds
# the test binaries here and boots the kernel series of CFS_VM_KERNELS (6.1, 6.12 and 5.10).
#   usage: hack/vm-test.sh [nvme] [posix] [sync] [nfs]      (default: all)
#     nvme    device tests, on the first kernel: four controllers with logical blocks of 512,
#             4096, 512 and 512 bytes, the last with multipath
#     posix   two mounts of a cluster, on every kernel
#     sync    sync(2) with crashes, outages and takeovers, on every kernel but 5.10
#     nfs     the NFS client of the first kernel, against gateways on this machine, and across failovers
# It fails if the machine cannot be started; make deps-vm installs what it needs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
bin=$PWD/bin/vm

# The half that runs in the guest.
if [[ ${1:-} == guest ]]; then
  failed=()
  # run NAME COMMAND [ARG..]: goes on after a failure, and remembers it.
  run() {
    local name=$1 start=$SECONDS
    shift
    echo "== $name"
    if "$@"; then
      echo "== $name: ok, $((SECONDS - start)) s"
    else
      echo "== $name: FAILED"
      failed+=("$name")
    fi
  }
  # tests DIR BINARY [ARG..]: a line for each test, and what those have to say that fail.
  tests() {
    local dir=$1 binary=$2
    shift 2
    (cd "$dir" && timeout -k 10 630 "$bin/$binary" -test.v -test.timeout 10m "$@") >/tmp/vm-test.log 2>&1 && local code=0 || local code=$?
    if ! ((code)) && ! grep -q '^--- PASS' /tmp/vm-test.log; then
      echo "no tests ran"
      code=1
    fi
    if ((code)); then
      grep -vE '^=== (RUN|PAUSE|CONT|NAME)|^ +--- (PASS|SKIP)' /tmp/vm-test.log || true
    else
      grep -E '^--- ' /tmp/vm-test.log || true
    fi
    return $code
  }
  nvme_suite() {
    run "devices" tests nvme nvme.test -test.run '^TestDevicePaths$' -device.path=/dev/nvme0n1,/dev/ng0n1,/dev/nvme1n1,/dev/ng1n1
    run "a log on each device" tests nvme nvme.test -test.run '^TestDeviceLog$' -device.path=/dev/nvme0n1,/dev/ng0n1,/dev/ng1n1
    # Emulated, a seed takes seconds; on the host they take their full number.
    run "log crash recovery" tests nvme nvme.test -test.run '^TestCrashes$' -crash.seeds=20
    run "controller reset" tests nvme nvme.test -test.run '^TestDeviceReset$' -device.reset=/dev/ng0n1,/dev/nvme1n1,/dev/ng3n1
    run "device removal" tests nvme nvme.test -test.run '^TestDeviceVanishes$' -device.vanish=/dev/ng2n1,/dev/nvme1n1
    run "engines on a block device" tests iopath iopath.test -test.run '^TestDevice$' -engine.path=/dev/nvme0n1 -engine.poll
    run "engines on a character device" tests iopath iopath.test -test.run '^TestDeviceCommands' -engine.path=/dev/ng0n1
    # Everything of the engines, with their files on the device.
    mkdir -p /run/vm/nvme
    run "create a file system" mkfs.ext4 -q -F /dev/nvme0n1
    run "mount it" mount -t ext4 /dev/nvme0n1 /run/vm/nvme
    run "refusing a mounted device" tests nvme nvme.test -test.run '^TestDeviceBusy$' -device.busy=/dev/nvme0n1,/dev/ng0n1
    TMPDIR=/run/vm/nvme run "engines on files" tests iopath iopath.test
    umount /run/vm/nvme || true # the failure to mount it has been told
  }
  posix_suite() {
    CLAUDEFS_TEST_BINARY=$bin/cfs run "two mounts" tests test/posix posix.test -test.run '^TestKernelSemantics$'
  }
  sync_suite() {
    # Passthrough needs a cache directory that is not on the guest's overlay.
    run "mount a tmpfs" mount -t tmpfs tmpfs /var/tmp
    CLAUDEFS_TEST_BINARY=$bin/cfs run "sync(2)" tests test/mount mount.test -test.run '^TestSyncCall' -sync.machine
  }
  uname -sr
  for suite in "${@:2}"; do
    "${suite}_suite"
  done
  ((${#failed[@]})) || exit 0
  printf '== failed in the guest: %s\n' "${failed[@]}"
  exit 1
fi

nvme= posix= sync= nfs=
(($#)) || set -- nvme posix sync nfs
for suite; do
  case $suite in
  nvme) nvme=nvme ;;
  posix) posix=posix ;;
  sync) sync=sync ;;
  nfs) nfs=nfs ;;
  *) echo "usage: hack/vm-test.sh [nvme] [posix] [sync] [nfs]" >&2; exit 2 ;;
  esac
done
read -ra kernels <<<"${CFS_VM_KERNELS:-6.1 6.12 5.10}"
[[ -n $posix$sync ]] || kernels=("${kernels[0]}")
for series in "${kernels[@]}"; do
  hack/vm.sh --kernel "$series" --check
done
mkdir -p "$bin"
clusters=$posix$sync$nfs
for package in ${nvme:+nvme iopath} ${posix:+test/posix} ${sync:+test/mount} ${nfs:+test/nfs}; do
  CGO_ENABLED=0 go test -vet=off -c -ldflags='-s -w' -o "$bin/${package##*/}.test" "./$package"
done
[[ -z $clusters ]] || CGO_ENABLED=0 go build -ldflags='-s -w' -o "$bin/cfs" ./cmd/cfs
[[ -z $nfs ]] || CGO_ENABLED=0 go build -ldflags='-s -w' -o "$bin/cfs-s3" ./cmd/cfs-s3

# Each suite gets a fresh guest, so that it does not inherit the other's dirty pages or memory use.
status=0
if [[ -n $nvme ]]; then
  hack/vm.sh --kernel "${kernels[0]}" --nvme 4 --nvme-size 1G --nvme-block 512,4096,512,512 --multipath 3 --modules ext4 \
    --timeout 900 -- hack/vm-test.sh guest nvme || status=$?
fi
for series in ${posix:+"${kernels[@]}"}; do
  hack/vm.sh --kernel "$series" --modules ext4,fuse --timeout 900 -- hack/vm-test.sh guest posix || status=$?
done
for series in ${sync:+"${kernels[@]}"}; do
  [[ $series != 5.10 ]] || continue # It cannot tell a detached loop device from a reused one.
  hack/vm.sh --kernel "$series" --modules ext4,fuse,loop --memory 1536 --timeout 900 -- hack/vm-test.sh guest sync || status=$?
done
if [[ -n $nfs ]]; then
  echo "== the NFS client of Linux ${kernels[0]}"
  (cd test/nfs && CFS_NO_CONFIG=1 CLAUDEFS_TEST_BINARY=$bin/cfs "$bin/nfs.test" -test.v -test.run '^TestNFS(LinuxClient|Keepalived)$' -nfs.kernel "${kernels[0]}") |
    grep -vE '^ *=== |--- PASS: .*/.*/' || status=$?
fi
exit $status
