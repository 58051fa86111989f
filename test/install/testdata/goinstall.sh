#!/usr/bin/env bash
# Installs from a local clone, and runs the demo where the clone is no longer visible.
GOBIN=/var/tmp/gobin go install ./cmd/cfs
repo=$PWD
cd /
mount -t tmpfs tmpfs "$repo"
/var/tmp/gobin/cfs demo --short | tee /var/tmp/demo-output
grep 'All data verified' /var/tmp/demo-output

# An ordinary user gets the demo through the SDK, and it leaves nothing behind.
HOME=/nonexistent setpriv --reuid 65534 --regid 65534 --clear-groups /var/tmp/gobin/cfs demo --dir /var/tmp/user | tee /var/tmp/demo-output
for line in 'not running as root' 'over NFSv3' 'killed node' 'verified all' 'All data verified'; do
  grep "$line" /var/tmp/demo-output
done
[[ ! -e /var/tmp/user ]]
