#!/usr/bin/env bash
# Measures ClaudeFS by default, without TLS and as the install page sets it up, JuiceFS and MooseFS
# if their programs are in PATH, and the local disk. Then it generates the tables of the README and
# the manual from the record. It drops all caches of the machine before each cold read.
#   usage: hack/figures.sh [FLAG OF cfs-perf peers...]
# FIGURES=io-uring instead compares ClaudeFS with and without io_uring, and writes to bin.
# CFS_DEMO_PARENT selects the disk. TRIAL=1 uses tiny sizes, drops no caches, and writes to bin/trial.
set -euo pipefail
# shellcheck source=hack/publish.sh
source "$(dirname "${BASH_SOURCE[0]}")/publish.sh"

# pack_gofmt ARCHIVE packs the directories of Go's source that gofmt needs, about 2,500 files. The
# whole source would add over an hour, most of it in the slowest file system.
pack_gofmt() {
  local archive=$PWD/$1
  (
    cd "$(go env GOROOT)/src"
    {
      CGO_ENABLED=0 go list -deps cmd/gofmt | xargs -I{} find {} -maxdepth 1 -type f
      printf '%s\n' {,cmd/}go.mod {,cmd/}vendor/modules.txt runtime/cgo/*.h
    } | tar -cf "$archive" -T -
  )
}

devices=(--device-size 4GiB --prewrite 512MiB)
case ${FIGURES:=peers} in
peers)
  pages=(README.md docs/reference/limits.md) record=$out/docs/reference/figures.json
  pack_gofmt bin/gofmt-source.tar
  mounts=8 args=(--files 500 --runtime 3s --job-scale 0.5 --tree bin/gofmt-source.tar)
  ;;
io-uring)
  pages=(bin/figures-io-uring.md) record=$out/bin/figures-io-uring.json
  printf '<!-- figures: %s -->\n<!-- end of figures -->\n\n' setup ratios >"${pages[0]}"
  mounts=2 args=(--file 512MiB --files 300 --runtime 2s --job-scale 0.25 --tree internal)
  args+=(--job "large,random-writes,names,tree,log")
  ;;
*) fail "unknown FIGURES \"$FIGURES\": want peers or io-uring" ;;
esac
args+=(--rounds 5 --min-time 1s --drop-caches --settle 1m)
if [[ -n ${TRIAL:-} ]]; then
  devices=(--device-size 1GiB)
  args=(--quick --file 16MiB --files 10 --runtime 200ms --job-scale 0.01 --tree ec)
  cp --parents -t "$out" "${pages[@]}"
fi
commit=$(git rev-parse --short HEAD)
git diff --quiet HEAD -- . ':!README.md' ':!docs' || commit+=-dirty

work=$(mktemp -d "${CFS_DEMO_PARENT:-/var/tmp}/cfs-figures-XXXXXX")
clean_up() {
  local status=$? dir
  shopt -s nullglob
  # Mounts go first, because they need their servers to flush.
  for dir in "$work"/mnt/*/*; do
    if [[ $dir == "$work"/mnt/cfs* ]]; then bin/cfs umount "$dir"; else umount "$dir"; fi || umount --lazy "$dir" || status=1
  done
  for dir in "$work"/cfs*/; do
    bin/cfs demo down --dir "$dir" >/dev/null || status=1
  done
  jobs -p | xargs -r kill 2>/dev/null || true
  wait
  rm -rf --one-file-system "$work"
  exit "$status"
}
trap clean_up EXIT
trap 'exit 130' INT TERM HUP

# installed SYSTEM PROGRAM... reports whether all of a system's programs are in PATH.
installed() {
  local program
  for program in "${@:2}"; do
    command -v "$program" >/dev/null || { echo "skipping $1: $program is not installed"; return 1; }
  done
}

quietly() { "$@" >>"$work/log" 2>&1 || fail "$1 failed: $(tail "$work/log")"; }

daemon() { "$@" >>"$work/log" 2>&1 & }

await() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || fail "timed out waiting for $*: $(tail "$work/log")"
    sleep 0.2
  done
}

# add_system NAME DESCRIPTION COMMAND... runs the command with each mount point as its last
# argument, and adds the mounts to the run.
add_system() {
  local name=$1 i dir
  echo "mounting $2"
  args+=(--describe "$name=$2")
  for ((i = 1; i <= mounts; i++)); do
    dir=$work/mnt/$name/$i
    mkdir -p "$dir"
    "${@:3}" "$dir"
    await mountpoint -q "$dir"
    ((i == 1)) || args+=(--second)
    args+=("$name=$dir")
  done
}

# wrapper is the command that starts the servers and mounts of the next cluster.
wrapper=()
# server_flags are further flags of the next cluster.
server_flags=()

# mount_claudefs CLUSTER [FLAG...] MOUNTPOINT
mount_claudefs() (
  # shellcheck source=/dev/null
  source "$1/env"
  "${wrapper[@]}" bin/cfs mount --server "$CFS_SERVER" --tls "${CFS_TLS:-on}" --identity-dir "${CFS_IDENTITY_DIR:-}" --log-file "$work/log" "${@:2}"
)

# add_claudefs NAME TLS DESCRIPTION [MOUNT FLAG...]
add_claudefs() {
  quietly "${wrapper[@]}" bin/cfs demo up --dir "$work/$1" --tls "$2" "${devices[@]}" "${server_flags[@]}"
  add_system "$1" "$3" quietly mount_claudefs "$work/$1" "${@:4}"
}

add_juicefs() {
  local dir=$work/juicefs meta=redis://127.0.0.1:6379/1 version
  version=$(juicefs version | grep -oE '[0-9]+(\.[0-9]+)+' | sed -n 1p)
  mkdir "$dir"
  daemon redis-server --bind 127.0.0.1 --dir "$dir" --save '' --appendonly yes --appendfsync always
  await redis-cli ping
  quietly juicefs format --storage file --bucket "$dir/data/" --trash-days 0 "$meta" figures
  add_system juicefs "JuiceFS: version $version on local files, with one Redis that syncs every change; no redundancy, TLS, trash or disk cache" \
    daemon juicefs mount --cache-size 0 --no-usage-report --no-syslog --no-agent "$meta"
}

has_space() { (($(stat -f -c %a "$1") > 0)); }

add_moosefs() {
  # MooseFS rejects loopback addresses, so this namespace gets one from the documentation range.
  local address=192.0.2.1 dir=$work/moosefs/master version i
  local common=(WORKING_USER=root WORKING_GROUP=root NICE_LEVEL=0)
  version=$(mfsmaster -v | grep -oE '[0-9]+(\.[0-9]+)+' | sed -n 1p)
  ip address add "$address/32" dev lo
  mkdir -p "$dir"
  printf 'MFSM NEW' >"$dir/metadata.mfs"
  echo '* / rw,alldirs,admin,maproot=0:0' >"$dir/exports"
  printf '%s\n' "${common[@]}" "DATA_PATH=$dir" "EXPORTS_FILENAME=$dir/exports" >"$dir/config"
  daemon mfsmaster -f -c "$dir/config"
  await grep -q 'mfsmaster daemon initialized' "$work/log"
  for i in 1 2 3; do
    dir=$work/moosefs/$i
    mkdir -p "$dir/data"
    echo "$dir/data" >"$dir/disks"
    printf '%s\n' "${common[@]}" "DATA_PATH=$dir" "HDD_CONF_FILENAME=$dir/disks" "MASTER_HOST=$address" "CSSERV_LISTEN_PORT=$((9430 + i))" >"$dir/config"
    daemon mfschunkserver -f -c "$dir/config"
  done
  add_system moosefs "MooseFS: version $version with one master, three chunkservers and two copies; no TLS or trash" \
    daemon mfsmount -f -H "$address" -o mfsnice=0
  dir=$work/mnt/moosefs/1
  quietly mfssetgoal 2 "$dir"
  quietly mfssettrashtime 0 "$dir"
  await dd if=/dev/zero of="$dir/ready" count=1 conv=fsync
  # The master accepts writes before it reports any free space, which cfs-perf checks first.
  await has_space "$dir"
}

add_claudefs cfs on "ClaudeFS: default settings, with TLS; three voters and 4+2, from \`cfs demo up ${devices[*]}\`"
if [[ $FIGURES == peers ]]; then
  add_claudefs cfs-plain off "ClaudeFS without TLS: the same with \`--tls off\`"
  (umask 077 && od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"$work/master.key")
  server_flags=(--master-key-file "$work/master.key")
  add_claudefs cfs-installed on "ClaudeFS as installed: the settings of the install page, which add encryption at rest"
  if installed JuiceFS juicefs redis-server redis-cli; then add_juicefs; fi
  if installed MooseFS mfsmaster mfschunkserver mfsmount mfssetgoal mfssettrashtime; then add_moosefs; fi
  mkdir "$work/local"
  args+=("local=$work/local" --describe "local=local disk")
else
  add_claudefs cfs-uring on "FUSE over io_uring: the same, mounted with \`--transport uring\`" --transport uring
  wrapper=(bin/restrict -without io_uring)
  add_claudefs cfs-no-uring on "without io_uring: default settings, but a seccomp filter denies io_uring to servers and mounts"
fi

bin/cfs-perf peers --record "$record" --commit "$commit" --scratch "$work" "${args[@]}" "$@"
bin/cfs-perf tables "$record" "${pages[@]/#/$out/}"
echo "wrote $record, and the tables in ${pages[*]/#/$out/}"
