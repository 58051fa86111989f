// Package cloudinit renders the user data that turns Debian's EC2 image into a host of the
// cluster.
//
// The user data sets the host name and root's public key, and starts a unit that runs boot.sh until
// it succeeds, after every boot. That script gets the SSH host key from Secrets Manager, installs
// the packages and finds the drive. Every process of an instance can read the user data, so it
// contains no secret.
package cloudinit
