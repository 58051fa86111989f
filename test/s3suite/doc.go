// Package s3suite runs versitygw's integration tests against the S3 gateway. It is a package of its
// own because the suite takes long to compile.
package s3suite
