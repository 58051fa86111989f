package s3

import (
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/s3api/utils"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/uploads"
)

// noise returns n bytes that depend on seed.
func noise(seed byte, n int) string {
	data := make([]byte, n)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return string(data)
}

func md5ETag(data string) string { return fmt.Sprintf(`"%x"`, md5.Sum([]byte(data))) }

func checksumOf(a checksum.Algorithm, data string) checksum.Sum {
	h := checksum.NewHash(a)
	io.WriteString(h, data)
	return checksum.Of(a, h)
}

func (g *gateway) headObject(bucket, key string) (*awss3.HeadObjectOutput, error) {
	return g.HeadObject(g.t.Context(), &awss3.HeadObjectInput{Bucket: &bucket, Key: &key, ChecksumMode: types.ChecksumModeEnabled})
}

func (g *gateway) deleteKey(bucket, key string) error {
	return errOf(g.DeleteObject(g.t.Context(), &awss3.DeleteObjectInput{Bucket: &bucket, Key: &key}))
}

func (g *gateway) copyKey(bucket, from, to string) (*awss3.CopyObjectOutput, error) {
	return g.CopyObject(g.t.Context(), &awss3.CopyObjectInput{Bucket: &bucket, Key: &to, CopySource: new(bucket + "/" + from)})
}

// tree returns the paths below a directory as POSIX sees them. Directories end with a slash.
func (g *gateway) tree(dir string) (paths []string) {
	g.t.Helper()
	for e, err := range g.posix.ReadDir(g.t.Context(), cfs.Cred{}, value(g.stat(dir)).Ino, "") {
		must(g.t, err)
		if e.Mode&cfs.ModeType != cfs.ModeDir {
			paths = append(paths, e.Name)
			continue
		}
		paths = append(paths, e.Name+"/")
		for _, below := range g.tree(dir + "/" + e.Name) {
			paths = append(paths, e.Name+"/"+below)
		}
	}
	return paths
}

func (g *gateway) wantTree(dir string, want ...string) {
	g.t.Helper()
	if got := g.tree(dir); !slices.Equal(got, want) {
		g.t.Errorf("%s holds %q, want %q", dir, got, want)
	}
}

// overwrite changes a part of a file through POSIX, and closes it without a sync.
func (g *gateway) overwrite(name, data string, off uint64) {
	g.t.Helper()
	ctx := g.t.Context()
	f := value(g.posix.Open(ctx, cfs.Cred{}, value(g.stat(name)).Ino, os.O_WRONLY))
	must(g.t, errors.Join(errOf(f.WriteAt(ctx, []byte(data), off)), f.Close(ctx)))
}

func TestObjectSizesAroundBufferBoundaries(t *testing.T) {
	g := start(t, Config{})
	other, b := g.another(), g.bucket()
	for _, size := range []int{0, 1, 64<<10 - 1, 64 << 10, 1 << 20, 1<<20 + 1, 3<<20 + 5} {
		data := noise(1, size)
		if etag := g.put(b, "key", data); etag != md5ETag(data) {
			t.Errorf("size %d: ETag = %s, want the MD5", size, etag)
		}
		if other.get(b, "key") != data {
			t.Errorf("size %d: another gateway returns different data", size)
		}
		if size < 4 {
			continue
		}
		out := value(other.GetObject(t.Context(), &awss3.GetObjectInput{Bucket: &b, Key: new("key"), Range: new(fmt.Sprintf("bytes=1-%d", size-2))}))
		if got := value(io.ReadAll(out.Body)); string(got) != data[1:size-1] {
			t.Errorf("size %d: a range returns different data", size)
		}
	}
}

// Fault 2: an ETag or checksum is empty or stale for a file written through POSIX.
func TestETagFollowsPOSIXWrites(t *testing.T) {
	g := start(t, Config{})
	ctx, b := t.Context(), g.bucket()
	name := b + "/key"
	setAttr := func(mask cfs.SetMask, to cfs.Attr) {
		must(t, errOf(g.posix.SetAttr(ctx, cfs.Cred{}, value(g.stat(name)).Ino, mask, to)))
	}
	for _, change := range []struct {
		name, want string
		apply      func()
	}{
		{"rewrite", "new", func() { g.writeFile(name, "new") }},
		{"same size", "oXiginal", func() { g.overwrite(name, "X", 1) }},
		{"append", "original+", func() { g.overwrite(name, "+", 8) }},
		{"truncate", "orig", func() { setAttr(cfs.SetSize, cfs.Attr{Size: 4}) }},
		{"restored mtime", "Original", func() {
			before := value(g.stat(name))
			g.overwrite(name, "O", 0)
			setAttr(cfs.SetMtime, before)
		}},
	} {
		seen := []string{g.put(b, "key", "original")}
		g.get(b, "key") // fills the gateway's caches
		for range 2 {   // The second time, the file has no digest to lose.
			change.apply()
			head := value(g.headObject(b, "key"))
			if etag := *head.ETag; slices.Contains(seen, etag) || !strings.HasSuffix(etag, `-1"`) || checksum.Fields(head) != nil {
				t.Errorf("%s: ETag %s after %s, checksums %v", change.name, etag, seen, checksum.Fields(head))
			}
			if got := g.get(b, "key"); got != change.want {
				t.Errorf("%s: data = %q, want %q", change.name, got, change.want)
			}
			seen = append(seen, *head.ETag)
		}
	}
	if here, there := *value(g.headObject(b, "key")).ETag, *value(g.another().headObject(b, "key")).ETag; here != there {
		t.Errorf("two gateways derive the ETags %s and %s", here, there)
	}

	etag := g.put(b, "key", "original")
	setAttr(cfs.SetMode|cfs.SetMtime, cfs.Attr{Mode: 0o600, MtimeNS: 1})
	if got := *value(g.headObject(b, "key")).ETag; got != etag {
		t.Errorf("chmod and touch change the ETag from %s to %s", etag, got)
	}
}

// The download bypasses HTTP, whose socket buffers might take the whole object before the change.
func TestDownloadDuringChange(t *testing.T) {
	g := start(t, Config{})
	b, data := g.bucket(), noise(2, 2<<20)
	download := func(write, change func()) (string, error) {
		write()
		resp := value(g.server.backend.objects.GetObject(t.Context(), &awss3.GetObjectInput{Bucket: &b, Key: new("key")}))
		defer resp.Body.Close()
		change()
		got, err := io.ReadAll(resp.Body)
		return string(got), err
	}
	other := g.another()
	edit := func() { g.overwrite(b+"/key", "changed", uint64(len(data)-10)) }
	editKeepingMtime := func() {
		before := value(g.stat(b + "/key"))
		edit()
		value(g.posix.SetAttr(t.Context(), cfs.Cred{}, before.Ino, cfs.SetMtime, before))
	}
	for writer, write := range map[string]func(){"S3": func() { g.put(b, "key", data) }, "POSIX": func() { g.writeFile(b+"/key", data) }} {
		if got, err := download(write, func() { other.put(b, "key", "replaced") }); err != nil || got != data {
			t.Errorf("%s: download of a replaced object: %d bytes, %v", writer, len(got), err)
		}
		for _, change := range []func(){edit, editKeepingMtime} {
			if got, err := download(write, change); err == nil {
				t.Errorf("%s: a download returned %d bytes under a stale ETag", writer, len(got))
			}
		}
	}
}

func TestMetadataAfterPOSIXWrite(t *testing.T) {
	g := start(t, Config{})
	ctx, b := t.Context(), g.bucket()
	want := func(key, want string) {
		t.Helper()
		h := value(g.headObject(b, key))
		if got := fmt.Sprint(*h.ContentType, " ", aws.ToString(h.ContentEncoding), h.Metadata); got != want {
			t.Errorf("%s has %q, want %q", key, got, want)
		}
	}
	value(g.PutObject(ctx, &awss3.PutObjectInput{
		Bucket: &b, Key: new("a.png"), ContentType: new("a/b"), ContentEncoding: new("gzip"),
		Metadata: map[string]string{
			"mtime": "1", "md5chksum": "1", "s3cmd-attrs": "1", "sha256": "1", "shape": "1", "hashtag": "1",
			"fileMtime": "1", "contentSha256": "1", "size": "1", "uncompressed-size": "1", "LastWriteTime": "1", "shasum": "1",
		},
	}))
	g.writeFile(b+"/a.png", "\x1f\x8b...")
	want("a.png", "a/b gzipmap[hashtag:1 shape:1]")
	g.writeFile(b+"/a.png", "plain")
	want("a.png", "a/b map[hashtag:1 shape:1]")
	value(g.copyKey(b, "a.png", "copy"))
	want("copy", "a/b map[hashtag:1 shape:1]")

	// rclone sets the time of a file in this way.
	value(g.CopyObject(ctx, &awss3.CopyObjectInput{
		Bucket: &b, Key: new("a.png"), CopySource: new(b + "/a.png"), MetadataDirective: "REPLACE", Metadata: map[string]string{"mtime": "2"},
	}))
	want("a.png", "binary/octet-stream map[mtime:2]")
	g.writeFile(b+"/a.png", "again")
	want("a.png", "image/png map[]")
	g.writeFile(b+"/png", "")
	want("png", "binary/octet-stream map[]")
}

// Fault 5: directory markers get lost, or prefixes outlive their keys.
func TestMarkersAndPruning(t *testing.T) {
	g := start(t, Config{})
	ctx, b := t.Context(), g.bucket()
	g.put(b, "a/b/c/file", "x")
	wantCode(t, errOf(g.tryGet(b, "a/b/")), "NoSuchKey")
	must(t, g.deleteKey(b, "a/b/")) // not an object
	must(t, g.deleteKey(b, "a/b/c/file"))
	g.wantTree(b)

	must(t, errOf(g.PutObject(ctx, &awss3.PutObjectInput{Bucket: &b, Key: new("a/b/"), Metadata: map[string]string{"color": "red"}})))
	g.put(b, "a/b/c/file", "x")
	must(t, g.deleteKey(b, "a/b/c/file"))
	g.wantTree(b, "a/", "a/b/")
	if head := value(g.headObject(b, "a/b/")); head.Metadata["color"] != "red" || *head.ETag != md5ETag("") || *head.ContentLength != 0 {
		t.Errorf("marker has metadata %v, ETag %s and size %d", head.Metadata, *head.ETag, *head.ContentLength)
	}

	g.put(b, "a/b/file", "x")
	must(t, g.deleteKey(b, "a/b/"))
	wantCode(t, errOf(g.tryGet(b, "a/b/")), "NoSuchKey")
	g.wantTree(b, "a/", "a/b/", "a/b/file")
	must(t, g.deleteKey(b, "a/b/file"))
	g.wantTree(b)

	g.mkdirAll(b + "/empty/dir")
	must(t, g.deleteKey(b, "empty/dir/missing"))
	g.wantTree(b, "empty/", "empty/dir/")
	must(t, g.deleteKey(b, "empty/dir/"))
	g.wantTree(b, "empty/")
	must(t, g.deleteKey(b, "empty/"))
	g.wantTree(b)

	g.mkdirAll(b + "/x/y")
	var objects []types.ObjectIdentifier
	for _, key := range []string{"x/", "x/1", "x/y/", "x/y/1", "x/y/2", "x/z/1", "w/v/u/1"} {
		g.put(b, key, "")
		objects = append(objects, types.ObjectIdentifier{Key: &key})
	}
	objects = append(objects, types.ObjectIdentifier{Key: new("x/../1")})
	out := value(g.DeleteObjects(ctx, &awss3.DeleteObjectsInput{Bucket: &b, Delete: &types.Delete{Objects: objects}}))
	if len(out.Deleted) != len(objects)-1 || len(out.Errors) != 1 {
		t.Errorf("%d keys deleted and %d errors, want all but the invalid key deleted", len(out.Deleted), len(out.Errors))
	}
	g.wantTree(b)
}

func TestBadKeysStoreNothing(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	g.put(b, "dir/file", "x")
	for key, code := range map[string]string{
		"new/../other": "InvalidArgument", "new/./x": "InvalidArgument", "new//x": "InvalidArgument", "/x": "InvalidArgument",
		"../x":                                   "400",
		"new/" + strings.Repeat("x", 256):        "KeyTooLongError",
		strings.Repeat("new/", 256) + "x":        "KeyTooLongError",
		"dir/file/x":                             "ObjectParentIsFile",
		"dir/file/":                              "ObjectParentIsFile",
		"dir":                                    "ExistingObjectIsDirectory",
		"new/" + strings.Repeat("x", 256) + "/y": "KeyTooLongError",
	} {
		wantCode(t, errOf(g.tryPut(b, key, "")), code)
	}
	wantCode(t, errOf(g.tryPut(b, "new/", "data")), "DirectoryObjectContainsData")
	g.wantTree(b, "dir/", "dir/file")
}

// The library checks the names in requests, and keyspace those of directories.
func TestBucketNameRulesAgree(t *testing.T) {
	for _, name := range []string{
		"", "ab", "abc", "a-b.c", "a..b", "-ab", "ab.", "aBc", "a_c", "a/c", "aéc", "...", uploads.DirName,
		"1.2.3.4", "999.2.3.04", "1.2.3", "1.2.3.4444", "1..3.4", "1.2.3.a", strings.Repeat("a", 63), strings.Repeat("a", 64),
	} {
		if got, want := keyspace.IsBucketName(name), utils.IsValidBucketName(name); got != want {
			t.Errorf("IsBucketName(%q) = %v, want %v", name, got, want)
		}
	}
}

func TestLinksStayInTheirBucket(t *testing.T) {
	g := start(t, Config{})
	b, secret := g.bucket(), g.bucket()
	g.put(secret, "file", "secret")
	g.put(b, "dir/file", "public")
	link := func(name, target string) {
		must(t, errOf(g.posix.Symlink(t.Context(), cfs.Cred{}, g.mkdirAll(path.Dir(b+"/"+name)), path.Base(name), target)))
	}
	link("dirlink", "dir")
	link("dir/inside", "../dirlink/./file")
	link("outdir", "../"+secret)
	if got := g.get(b, "dir/inside"); got != "public" {
		t.Errorf("a link inside the bucket returns %q", got)
	}
	for name, target := range map[string]string{
		"up": "../" + secret + "/file", "absolute": "/" + secret + "/file", "rooted": "/dir/file", "indirect": "outdir/file",
		"back": "../" + b + "/dir/file", "loop": "loop", "dangling": "missing", "notdir": "dir/file/",
	} {
		link(name, target)
		wantCode(t, errOf(g.tryGet(b, name)), "NoSuchKey")
		wantCode(t, errOf(g.copyKey(b, name, "copy")), "NoSuchKey")
	}
	wantCode(t, errOf(g.tryGet(b, "outdir/file")), "NoSuchKey")
	wantCode(t, errOf(g.tryPut(b, "outdir/file", "x")), "ObjectParentIsFile")
	must(t, g.deleteKey(b, "outdir/file"))
	g.put(b, "up", "replaces the link")
	must(t, g.deleteKey(b, "dir/inside"))
	if g.get(secret, "file") != "secret" || g.get(b, "dir/file") != "public" {
		t.Error("a write or delete followed a link")
	}
}

func TestObjectsObeyPOSIXPermissions(t *testing.T) {
	g := start(t, Config{})
	ctx := t.Context()
	alice, bob := g.as(1000, 1000), g.as(1001, 1001, 50)
	b := alice.bucket()
	alice.put(b, "dir/private", "x")
	if attr := value(g.stat(b + "/dir/private")); attr.UID != 1000 || attr.Mode&cfs.ModePerm != 0o644 {
		t.Errorf("new object has owner %d and mode %o", attr.UID, attr.Mode)
	}
	upload := alice.startUpload(b, "dir/upload")
	g.chmod(b+"/dir/private", 1000, 1000, 0o600)
	g.mkdirAll(b + "/shared")
	g.chmod(b+"/shared", 0, 50, 0o2770)
	bob.put(b, "shared/new/file", "x")
	if attr := value(g.stat(b + "/shared/new/file")); attr.GID != 50 {
		t.Errorf("object has group %d, want that of the set-group-ID directory", attr.GID)
	}
	wantCode(t, errOf(bob.headObject(b, "dir/private")), "Forbidden")
	for _, err := range []error{
		errOf(bob.tryGet(b, "dir/private")),
		errOf(bob.copyKey(b, "dir/private", "shared/copy")),
		errOf(bob.tryPut(b, "dir/private", "y")),
		errOf(bob.tryPut(b, "dir/new/", "")),
		bob.deleteKey(b, "dir/private"),
		errOf(bob.DeleteObjectTagging(ctx, &awss3.DeleteObjectTaggingInput{Bucket: &b, Key: new("dir/private")})),
		errOf(bob.CreateMultipartUpload(ctx, &awss3.CreateMultipartUploadInput{Bucket: &b, Key: new("dir/x")})),
		errOf(upload.tryPart(bob, 1, "x")),
		upload.abort(bob),
		errOf(alice.tryGet(b, "shared/new/file")),
	} {
		wantCode(t, err, "AccessDenied")
	}
	if got := value(bob.ListMultipartUploads(ctx, &awss3.ListMultipartUploadsInput{Bucket: &b})).Uploads; len(got) != 0 {
		t.Errorf("another user sees %d uploads", len(got))
	}
	must(t, bob.deleteKey(b, "shared/new/file"))
	g.wantTree(b, "dir/", "dir/private", "shared/")
}

func TestMetadataIsInXattrs(t *testing.T) {
	g := start(t, Config{})
	ctx, b := t.Context(), g.bucket()
	must(t, errOf(g.PutObject(ctx, &awss3.PutObjectInput{
		Bucket: &b, Key: new("key"), ContentType: new("text/plain"), Metadata: map[string]string{"a": "1 & 2"}, Tagging: new("team=red"),
	})))
	ino := value(g.stat(b + "/key")).Ino
	got := map[string]string{}
	for _, name := range value(g.posix.ListXattr(ctx, cfs.Cred{}, ino)) {
		got[name] = string(value(g.posix.GetXattr(ctx, cfs.Cred{}, ino, name)))
	}
	want := map[string]string{"user.s3.headers": "Content-Type=text%2Fplain", "user.s3.meta": "a=1+%26+2", "user.s3.tags": "team=red"}
	if !maps.Equal(got, want) {
		t.Errorf("xattrs = %q, want %q", got, want)
	}

	must(t, g.posix.SetXattr(ctx, cfs.Cred{}, ino, keyspace.UserXattr, []byte("ok=yes&split=x%0d%0aEvil:+1&bad+name=1&%"), 0))
	g.writeFile(b+"/key", "new data")
	head := value(g.headObject(b, "key"))
	if !maps.Equal(head.Metadata, map[string]string{"ok": "yes"}) || *head.ContentType != "text/plain" || aws.ToInt32(head.TagCount) != 1 {
		t.Errorf("metadata %q, type %s, %d tags", head.Metadata, *head.ContentType, aws.ToInt32(head.TagCount))
	}
}

func TestCopySharesData(t *testing.T) {
	g := start(t, Config{})
	b, data := g.bucket(), noise(3, 3<<20)
	etag := g.put(b, "object", data)
	g.writeFile(b+"/file", data)
	before := g.metric("claudefs_wire_bytes_total")
	fromObject, fromFile := value(g.copyKey(b, "object", "copy1")), value(g.copyKey(b, "file", "copy2"))
	if moved := g.metric("claudefs_wire_bytes_total") - before; moved == 0 || moved > 64<<10 {
		t.Errorf("two copies moved %.0f bytes", moved)
	}
	if got := *fromObject.CopyObjectResult.ETag; got != etag {
		t.Errorf("copy has ETag %s, want %s", got, etag)
	}
	if got, want := *value(g.another().headObject(b, "copy2")).ETag, *fromFile.CopyObjectResult.ETag; got != want {
		t.Errorf("copy of a file has ETag %s, but the response said %s", got, want)
	}
	g.overwrite(b+"/object", "changed", 0)
	must(t, g.deleteKey(b, "file"))
	if g.get(b, "copy1") != data || g.get(b, "copy2") != data {
		t.Error("a copy has changed with its source")
	}
}

func TestCopyIsAUseOfItsSource(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	g.put(b, "base", noise(3, 1<<20))
	before := value(g.stat(b + "/base")).AtimeNS
	value(g.copyKey(b, "base", "copy"))
	ino := value(g.stat(b + "/base")).Ino
	if after := value(g.server.cfg.Client.GetAttr(t.Context(), ino)).AtimeNS; after <= before {
		t.Errorf("the access time went from %d to %d", before, after)
	}
}

func TestSmallObjectRequestCounts(t *testing.T) {
	g := start(t, Config{}).as(1000, 1000)
	b, data := g.bucket(), noise(4, 4096)
	g.put(b, "dir/first", data)
	if g.metric("claudefs_wire_seconds", "command") == 0 || g.metric("claudefs_wire_seconds", "query") == 0 {
		t.Fatal("requests are not being counted")
	}
	// Leases can expire on a busy machine, which adds queries, so take the best of several tries.
	fewest := func(op string, request func(i int)) float64 {
		best := 1e9
		for i := range 10 {
			before := g.metric("claudefs_wire_seconds", op)
			request(i)
			best = min(best, g.metric("claudefs_wire_seconds", op)-before)
		}
		return best
	}
	put := func(i int) { g.put(b, fmt.Sprint("dir/", i), data) }
	get := func(i int) { g.get(b, fmt.Sprint("dir/", i)) }
	for _, c := range []struct {
		name, op string
		request  func(int)
		want     float64
	}{
		{"PUT", "command", put, 1},
		{"overwriting PUT", "command", put, 1},
		{"PUT", "query", func(i int) { put(10 + i) }, 2}, // One looks for permissions to keep.
		{"overwriting PUT", "query", put, 2},
		{"first GET", "query", get, 4},
		{"repeated GET", "query", get, 1},
		{"GET", "command", get, 0},
		{"DELETE", "command", func(i int) { must(t, g.deleteKey(b, fmt.Sprint("dir/", i))) }, 1},
	} {
		if got := fewest(c.op, c.request); got > c.want {
			t.Errorf("a %s makes %.0f %s requests, want at most %.0f", c.name, got, c.op, c.want)
		}
	}
}
