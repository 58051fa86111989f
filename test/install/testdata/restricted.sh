#!/usr/bin/env bash
# Runs the fenced blocks of the README and the demo page on restricted machines, and checks that a
# failed "cfs demo up" does no harm. The blocks run without "set -e", as they do when pasted.
home=/var/tmp/newcomer lab=/var/tmp/lab
go build -o "$home/bin/" ./cmd/cfs ./test/internal/restrict
cp -r docs "$home"
block() { sed -n '/^\x60\{3\}sh/,/^\x60\{3\}$/{/^\x60/!p}' "$1"; }
block README.md >"$home/readme"
block docs/start/demo.md >"$home/demo-page"
cd "$home" || exit
mkdir /var/tmp/cache
export PATH=$home/bin:$PATH GOCACHE=/var/tmp/cache

# As on a workstation, every user may open /dev/fuse.
mknod -m 666 /run/fuse c 10 229
mount --bind /run/fuse /dev/fuse

nothing_remains() {
  [[ ! -e $lab ]]
  if grep " $lab/" /proc/self/mountinfo; then exit 1; fi
  # The brackets keep grep from matching its own arguments.
  if grep -qs "${lab}[/]" /proc/[0-9]*/cmdline; then exit 1; fi
}

down() {
  cfs demo down --dir "$lab"
  nothing_remains
}

with_mount() {
  bash readme
  diff -r docs "$lab/mnt/docs"
  cfs demo remount --dir "$lab"
  diff -r docs "$lab/mnt/.snapshots/monday/docs"
  down
  bash demo-page | tail -n 1 | grep -x hello
  down
}

without_mount() {
  bash readme | tee output
  grep '^no mount: .*FUSE is unavailable' output
  grep -E '^HEALTH +healthy' output
  (
    # shellcheck source=/dev/null
    source "$lab/env"
    if mkdir -p "$CFS_MOUNT/var/tmp/stray"; then exit 1; fi
    sed -n '/^These work without a mount/,/^To /p' output | grep '^  ' | bash -ex
  )
  down
  bash demo-page
  down
}

# The S3 gateway starts after the servers and the mount, and here it exits at once.
late_failure() {
  ln -s /bin/false bin/cfs-s3
  if bin/cfs demo up --dir "$lab" --with nfs,s3 2>&1 | tee output; then exit 1; fi
  rm bin/cfs-s3
  grep 'the process exited' output
  nothing_remains
}

# The directory belongs to root, so the user can neither change its mode nor remove it.
in_shared_directory() {
  cfs demo up --dir /var/tmp/shared --nodes 1
  cfs demo down --dir /var/tmp/shared
}

export lab
export -f nothing_remains down with_mount without_mount late_failure in_shared_directory
shell=(bash -euxo pipefail -c)
with_mount
late_failure
restrict -without io_uring "${shell[@]}" with_mount
restrict -without root "${shell[@]}" 'with_mount; late_failure'
restrict -without fuse "${shell[@]}" without_mount
restrict -without all "${shell[@]}" 'without_mount; late_failure'
# Root of a rootless container can mount, but cannot write to /run.
# The host may forbid a user's namespaces, as Ubuntu's AppArmor does, even in a privileged container.
if refusal=$(restrict -without root unshare -Urm true 2>&1); then
  restrict -without root unshare -Urm "${shell[@]}" with_mount
else
  echo "skipped the rootless container: this machine refuses a user's namespaces: $refusal"
fi
mkdir -m 1777 /var/tmp/shared
restrict -without root "${shell[@]}" in_shared_directory
rmdir /var/tmp/shared
# A container can have the device without the right to mount.
setpriv --bounding-set -sys_admin "${shell[@]}" without_mount

# If "up" fails, CFS_MOUNT is unset. The blocks must not work in the root directory instead.
mkdir -p /docs
touch /docs/mine "$lab"
for page in readme demo-page; do
  if bash "$page"; then exit 1; fi
done
[[ -e /docs/mine && ! -e /docs/start && ! -e /hello ]]
rm "$lab"

# If it fails because a cluster is there, they must not change that cluster.
cfs demo up --dir "$lab"
# shellcheck source=/dev/null
source "$lab/env"
mkdir "$CFS_MOUNT/docs"
for page in readme demo-page; do
  if bash "$page"; then exit 1; fi
done
[[ $(find "$CFS_MOUNT" -mindepth 1) == "$CFS_MOUNT/docs" && ! -e $CFS_MOUNT/.snapshots/monday && ! -e $CFS_MOUNT/.snapshots/first ]]
down
