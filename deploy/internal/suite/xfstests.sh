#!/usr/bin/env bash
# Runs xfstests, which is in the working directory, on the directories test and scratch of SOURCE.
# The caller provides new mount and PID namespaces, so the host keeps its users and mounts.
#   usage: xfstests.sh WORK-DIR SOURCE IDENTITY-DIR CHECK-ARG...
set -euo pipefail
base=$1 source=$2 identity=$3
shift 3
mkdir "$base"/{test,scratch,results,sbin,home}

# mount(8) looks for its helpers only in /sbin.
if [[ ! -e /sbin/mount.fuse.cfs ]]; then
  ln -s "$(command -v cfs)" "$base/sbin/mount.fuse.cfs"
  ln -s "$(command -v cfs)" "$base/sbin/umount.fuse.cfs"
  mount -t overlay -o "ro,lowerdir=$base/sbin:/sbin/" overlay /sbin/
fi

cp /etc/passwd /etc/group "$base"
id=60100
for user in fsgqa fsgqa2 123456-fsgqa; do
  id=$((id + 1))
  id "$user" >/dev/null 2>&1 && continue
  install -d -o "$id" -g "$id" "$base/home/$user"
  echo "$user:*:$id:$id::$base/home/$user:/bin/bash" >>"$base/passwd"
  echo "$user:*:$id:" >>"$base/group"
done
mount --bind "$base/passwd" /etc/passwd
mount --bind "$base/group" /etc/group

# The suite compares the type that df prints with FSTYP.
cat >"$base/df" <<'END'
#!/bin/sh
df "$@" | sed 's/ fuse[.]cfs / fuse     /'
END
chmod +x "$base/df"
cat >"$base/config" <<END
export FSTYP=fuse FUSE_SUBTYP=.cfs DF_PROG="$base/df -T -P" RESULT_BASE=$base/results
export TEST_DEV=$source/test TEST_DIR=$base/test SCRATCH_DEV=$source/scratch SCRATCH_MNT=$base/scratch
export MOUNT_OPTIONS="-o allow_suid,allow_dev,identity_dir=$identity" TEST_FS_MOUNT_OPTS="-o allow_suid,allow_dev,identity_dir=$identity"
END
HOST_OPTIONS=$base/config ./check "$@" || true # the caller judges check.log
umount "$base/test" "$base/scratch" 2>/dev/null || true
