#!/usr/bin/env bash
# Runs xfstests over two clusters of this machine, one for TEST_DEV and one for SCRATCH_DEV, with FSTYP=fuse.
# Its arguments are the suite's directory, where `make` was run (https://github.com/kdave/xfstests), and what its
# `check` takes: tests as generic/001, or groups as -g quick. The suite wants users fsgqa, fsgqa2 and 123456-fsgqa
# (useradd --badname), and xfs_io, which Debian has in xfsprogs.
#
# It passes if each failure is listed in internal/verify/posixcheck/xfstests.md, and at least 80 % pass of the tests that run.
#
# A test that takes longer than XFSTESTS_LIMIT seconds is ended, together with the mounts, and it is said where it was.
# XFSTESTS_OPTIONS are further options of the mounts, such as transport=uring.
set -euo pipefail
suite=${1:?usage: hack/xfstests.sh DIRECTORY-OF-XFSTESTS [TEST...]}
suite=$(cd "$suite" && pwd)
shift
(($#)) || set -- -g quick
limit=${XFSTESTS_LIMIT:-600}
source "$(dirname "$0")/inmount.sh"
[[ -x $suite/ltp/fsstress && -x $suite/src/lstat64 ]] || { echo "xfstests: $suite is not built: run make there" >&2; exit 1; }
[[ $suite != *[[:space:]]* ]] || { echo "xfstests: the path $suite must not contain white space" >&2; exit 1; }
command -v xfs_io >/dev/null || { echo "xfstests: no xfs_io: install xfsprogs" >&2; exit 1; }
for user in fsgqa fsgqa2 123456-fsgqa; do
  id "$user" >/dev/null 2>&1 || echo "xfstests: user $user does not exist: tests that need it are skipped" >&2
done

# mount -t fuse.cfs and umount run these. What is installed is used as it is.
made=()
inmount_hook() {
  local m
  for m in "$base/test" "$base/scratch"; do
    ! mountpoint -q "$m" 2>/dev/null || umount "$m" || umount -l "$m" || true
  done
  [[ ! -d $base/c2 ]] || "$cfs" demo down --dir "$base/c2" >/dev/null || true
  rm -f "${made[@]}"
}

# address prints the source of the mount that demo up has made in a directory, and takes that mount off. One server
# will do: the suite's filters do not bear a comma.
address() {
  findmnt -no SOURCE "$1/mnt" | sed 's/,.*:/:/'
  "$cfs" umount "$1/mnt" >&2
}

# family prints a process and all that come from it, the youngest first.
family() {
  local child
  for child in $(pgrep -P "$1"); do family "$child"; done
  echo "$1"
}

# watch ends what takes too long of the suite, whose process is $1: it prints where its processes wait in the kernel, and
# what the mounts were doing.
watch() {
  local test task
  while sleep 5; do
    test=$(ps -o pid=,etimes=,args= -p "$(family "$1" | paste -sd,)" |
      awk -v limit="$limit" '$2 > limit && / \/.*\/tests\/[a-z0-9]+\/[0-9]+$/ { print $1; exit }')
    [[ -n $test ]] || continue
    echo "== $(ps -o args= -p "$test") timed out after $limit s"
    for task in $(family "$test"); do
      ps -o pid=,stat=,args= -p "$task" && cat "/proc/$task/stack" || true
    done
    pkill -QUIT -f "^cfs mount .* $base/(test|scratch) *$" || true
    sleep 2
    sed -n '/^SIGQUIT/,$p' "$base/test.log" "$base/scratch.log"
    truncate -s 0 "$base/test.log" "$base/scratch.log"
    family "$test" | xargs kill -KILL 2>/dev/null || true
    umount -l "$base/test" "$base/scratch" 2>/dev/null || true
  done
}

CFS_DEMO_ARGS="--tls off ${CFS_DEMO_ARGS:-}" inmount_up
# shellcheck disable=SC2086 # several arguments
"$cfs" demo up --dir "$base/c2" --device-size 4GiB --tls off ${CFS_DEMO_ARGS:-} >"$base/up2.log"
for helper in /sbin/mount.fuse.cfs /sbin/umount.fuse.cfs; do
  [[ -e $helper ]] || { ln -s "$cfs" "$helper" && made+=("$helper"); }
done
mkdir "$base/test" "$base/scratch" "$base/results"
# The suite compares the type with FSTYP, and asks for all file systems: others on this machine may be slow to answer.
cat >"$base/df" <<'END'
#!/bin/bash
base=${0%/df} which=()
[[ "$*" == */* ]] || which=(/ $(findmnt -rno TARGET | grep -E "^$base/(test|scratch)$"))
df "$@" "${which[@]}" | sed 's/ fuse[.]cfs / fuse     /'
END
chmod +x "$base/df"
options="-o tls=off,allow_suid,allow_dev${XFSTESTS_OPTIONS:+,$XFSTESTS_OPTIONS}"
cat >"$base/config" <<END
export FSTYP=fuse FUSE_SUBTYP=.cfs DF_PROG="$base/df -T -P"
export TEST_DEV=$(address "$base/c") TEST_DIR=$base/test
export SCRATCH_DEV=$(address "$base/c2") SCRATCH_MNT=$base/scratch
export RESULT_BASE=$base/results MOUNT_OPTIONS="$options,log_file=$base/scratch.log" TEST_FS_MOUNT_OPTS="$options,log_file=$base/test.log"
END
cd "$suite"
HOST_OPTIONS=$base/config ./check "$@" &
suite_pid=$!
watch "$suite_pid" &
wait "$suite_pid" || true # judged below
# The end of what differs, for each that failed: the directory goes.
find "$base/results" -name '*.out.bad' | sort | while read -r bad; do
  name=${bad#"$base"/results/} name=${name%.out.bad}
  echo "== $name"
  diff "$suite/tests/$name.out" "$bad" | head -n 12 || true
done
awk -f "$root/internal/verify/posixcheck/xfstests.awk" "$root/internal/verify/posixcheck/xfstests.md" "$base/results/check.log"
