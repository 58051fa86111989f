// Package checksum computes and combines the checksums of the S3 API.
//
// A full-object checksum covers an object's bytes. A composite checksum, which only a multipart
// object can have, covers the checksums of its parts. [Combine] derives both kinds from the parts
// without reading any data.
//
// The request and response types of the API have one field per algorithm. [Fields] and
// [Sum.SetField] convert between those fields and a [Sum].
package checksum
