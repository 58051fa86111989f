#!/usr/bin/env bash
# Installs from a local clone, and runs the demo where the clone is no longer visible.
GOBIN=/var/tmp/gobin go install ./cmd/cfs
repo=$PWD
cd /
mount -t tmpfs tmpfs "$repo"
/var/tmp/gobin/cfs demo --short | tee /var/tmp/demo-output
grep 'All data verified' /var/tmp/demo-output
