#!/bin/sh
# Runs after the package is installed or removed. It never starts or stops a service, because the
# servers of a cluster must be restarted one at a time.
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi
