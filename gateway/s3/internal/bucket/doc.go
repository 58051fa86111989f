// Package bucket creates, lists and deletes buckets, and stores their settings.
//
//	s := bucket.New(fs, bucket.Config{Owner: ownerID})
//	err := s.PutPolicy(keyspace.WithCred(ctx, user), "photos", document)
//
// A bucket's owner is the owner of its directory. Each setting is an extended attribute of that
// directory in the trusted namespace, so a user who can write into the directory cannot publish it
// by setting an attribute through a mount.
//
// A new bucket has mode 0700. If its owner shares it by a policy or an ACL, its directory admits
// the group keyspace.GuestGID.
package bucket
