// Package uploads stores unfinished multipart uploads in the file system, so that any gateway can
// continue any upload.
//
// An upload is the directory .s3-uploads/<bucket inode>/<upload ID> in the export's root. That name
// is not a valid bucket name, so no key leads there. The directory's extended attributes hold the
// upload's [Record] and the future object's metadata, and each part is a file with a digest. An
// upload exists exactly as long as its record does. A directory without a record is garbage, which
// [Store.Expire] removes if nothing else has.
//
// A bucket that is a volume has the same tree in its own directory, under the reserved name
// keyspace.UploadsDirName, so that the parts count against its quota. Each such tree is an area.
//
// The directories belong to user 0, and hide everything here from other users. A part belongs to
// its sender, so that it counts against that user's quotas. The caller checks permissions.
package uploads
