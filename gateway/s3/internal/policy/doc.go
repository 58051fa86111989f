// Package policy closes the gaps between a bucket policy and what versitygw enforces.
//
//	err := policy.Check(document, "photos")      // before it is stored
//	effective, err := policy.Effective(document) // what versitygw evaluates
//
// versitygw validates a document first, but skips the elements that it does not know, and accepts
// conditions that can never hold.
package policy
