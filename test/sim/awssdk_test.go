//go:build sim_s3

package sim

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"

	"github.com/claudefs/claudefs/test/internal/patience"
)

// withoutDate removes the Date of responses. It has the real time, to which the SDK would adjust
// its signatures.
type withoutDate struct{ http.RoundTripper }

func (w withoutDate) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := w.RoundTripper.RoundTrip(request)
	if err == nil {
		response.Header.Del("Date")
	}
	return response, err
}

// awsClient returns a client of the AWS SDK with its default retries and pool of connections.
func (g s3Gateway) awsClient(r *run) *awss3.Client {
	transport := awshttp.NewBuildableClient().GetTransport()
	transport.Proxy = nil
	transport.DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) { return g.user.Dial(ctx, addr) }
	r.t.Cleanup(transport.CloseIdleConnections)
	return awss3.New(awss3.Options{
		BaseEndpoint: aws.String("http://" + gatewayAddr), UsePathStyle: true, Region: "us-east-1", HTTPClient: &http.Client{Transport: withoutDate{transport}},
		Credentials: credentials.NewStaticCredentialsProvider(g.key.ID, g.key.Secret, ""),
	})
}

func getObject(ctx context.Context, c *awss3.Client, key string) ([]byte, error) {
	object, err := c.GetObject(ctx, &awss3.GetObjectInput{Bucket: aws.String(bucket), Key: &key})
	if err != nil {
		return nil, err
	}
	defer object.Body.Close()
	return io.ReadAll(object.Body)
}

// awsErrorName replaces an error by its code. It tells a client that has used up its retry quota in
// an outage from one that has used up its attempts, which the gateway must prevent.
func awsErrorName(err error) error {
	response, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return err
	}
	_, lacksQuota := errors.AsType[ratelimit.QuotaExceededError](err)
	if lacksQuota && response.ErrorCode() == "ServiceUnavailable" {
		return errors.New("ServiceUnavailable: retry quota exceeded")
	}
	return errors.New(response.ErrorCode())
}

func TestS3GatewayPatienceOfAWSSDK(t *testing.T) {
	checkPatience(t, patience.AWSGo, bucket, func(r *run) (*mount, patience.Call) {
		g := newS3Gateway(r, r.sites[0].newGateway())
		c := g.awsClient(r)
		return g.mount, func(kind patience.Kind, key string) (err error) {
			if ctx := within(hungCall); kind == patience.Read {
				err = wantPatienceContent(getObject(ctx, c, key))
			} else {
				_, err = c.PutObject(ctx, &awss3.PutObjectInput{Bucket: aws.String(bucket), Key: &key, Body: strings.NewReader(patience.Content)})
			}
			return awsErrorName(err)
		}
	})
}
