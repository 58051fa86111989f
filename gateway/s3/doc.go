// Package s3 is a gateway that serves a directory of a ClaudeFS cluster to S3 clients.
//
//	s, err := s3.Start(ctx, s3.Config{Client: c, Root: "/s3", Listen: ":9000", Umask: 0o022})
//	if err != nil {
//		return err
//	}
//	defer s.Close(ctx)
//
// A bucket is a directory in the root, and an object is a file below it. A request acts as the user
// of its access key, which the cluster stores, and POSIX permissions apply. A gateway holds no
// state, so any gateway with the same root can serve any request.
//
// The versitygw library parses and authenticates requests. The manual is docs/use/s3.md.
package s3
