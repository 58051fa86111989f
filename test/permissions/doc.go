// Package permissions checks that no front end gives more access than a mount.
//
// A trial builds the same random directory once for each front end. One user then attempts the same
// change through each. The test compares whether it succeeded, and who can read, write and delete
// afterwards, with the mount's result. differences_test.go lists every accepted difference.
package permissions
