// Package sshhost implements provider.Host for a machine with sshd and systemd.
//
// A Host keeps one SSH connection as root, directly or through another Host, and reconnects when a
// call finds it broken. It accepts only the host key that its Target names.
//
// A service of ClaudeFS runs in its packaged unit, with a drop-in for the command line. Any other
// service gets a unit claudefs-dev-NAME.service. Short shell scripts manage the units.
// Run starts its command under Exec, because sshd does not end a command when its client leaves,
// and does not forward signals in root's sessions.
package sshhost
