// Package s3 tests the S3 gateway beside the other front ends.
package s3
