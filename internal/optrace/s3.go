package optrace

// The kinds of an S3 gateway's operations. They are here because "cfs admin trace" lists them, and
// cfs does not link the gateway.
const (
	S3Get    = "s3_get"
	S3Head   = "s3_head"
	S3Put    = "s3_put"
	S3Post   = "s3_post"
	S3Delete = "s3_delete"
)

// S3Kinds returns all of them.
func S3Kinds() []string { return []string{S3Get, S3Head, S3Put, S3Post, S3Delete} }
