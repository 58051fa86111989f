package object

import "context"

// Options are the headers of a request that versitygw does not pass to its backend.
type Options struct {
	// Private is set if the object is written with the canned ACL "private".
	Private bool
	// IfRange is the If-Range header of a read.
	IfRange string
	// Conditions apply to the key of a new multipart upload.
	Conditions Conditions
	// Received, if set, is called when the data of an upload has been read.
	Received func()
}

type optionsKey struct{}

// WithOptions returns a context for a request with options.
func WithOptions(ctx context.Context, o Options) context.Context {
	return context.WithValue(ctx, optionsKey{}, o)
}

func optionsOf(ctx context.Context) Options {
	o, _ := ctx.Value(optionsKey{}).(Options)
	return o
}
