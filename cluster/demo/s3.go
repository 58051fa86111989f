package demo

import (
	"context"

	"github.com/claudefs/claudefs/cluster"
)

// s3Name is the name of the demo's S3 gateway, and of the directory that holds its buckets.
const s3Name = "s3"

// s3Region is a region in which clients presign URLs with signature version 4 by default.
const s3Region = "us-east-2"

func startS3(ctx context.Context, c *cluster.Cluster) error {
	_, err := c.StartS3(ctx, s3Name, "", "--export", "/"+s3Name)
	return err
}

// s3Env creates an access key for root and returns the lines of envFile for AWS clients. It returns
// "" if there is no S3 gateway.
func s3Env(ctx context.Context, c *cluster.Cluster) (string, error) {
	g := c.Gateway(s3Name)
	if g == nil {
		return "", nil
	}
	id, secret, err := c.CreateAccessKey(ctx, 0, 0)
	if err != nil {
		return "", err
	}
	key, err := exportPrivately(g.StateDir(), export("AWS_ACCESS_KEY_ID", id)+export("AWS_SECRET_ACCESS_KEY", secret))
	return export("AWS_ENDPOINT_URL", "http://"+g.Addr) + export("AWS_REGION", s3Region) + export("AWS_DEFAULT_REGION", s3Region) +
		"unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN AWS_ENDPOINT_URL_S3\n" + key, err
}
