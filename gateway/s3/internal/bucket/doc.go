// Package bucket creates, lists and deletes buckets, and stores their settings.
//
//	s := bucket.New(fs, ownerID)
//	err := s.Put(keyspace.WithCred(ctx, user), "photos", bucket.Policy, document)
//
// A bucket's owner is the owner of its directory. Each setting is an extended attribute of that
// directory in the trusted namespace, so a user who can write into the directory cannot publish it
// by setting an attribute through a mount.
package bucket
