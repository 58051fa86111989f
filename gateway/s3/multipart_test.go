package s3

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/uploads"
	"github.com/claudefs/claudefs/internal/testkit"
)

const minPartBytes = 5 << 20

// testUpload is a multipart upload. Its methods take the gateway to use.
type testUpload struct{ bucket, key, id string }

func (g *gateway) startUpload(bucket, key string) testUpload {
	g.t.Helper()
	out, err := g.CreateMultipartUpload(g.t.Context(), &awss3.CreateMultipartUploadInput{Bucket: &bucket, Key: &key})
	must(g.t, err)
	return testUpload{bucket, key, *out.UploadId}
}

func (u testUpload) tryPart(g *gateway, number int32, data string) (*awss3.UploadPartOutput, error) {
	return g.UploadPart(g.t.Context(), &awss3.UploadPartInput{
		Bucket: &u.bucket, Key: &u.key, UploadId: &u.id, PartNumber: &number, Body: strings.NewReader(data),
	})
}

func (u testUpload) part(g *gateway, number int32, data string) types.CompletedPart {
	g.t.Helper()
	out, err := u.tryPart(g, number, data)
	must(g.t, err)
	return types.CompletedPart{PartNumber: &number, ETag: out.ETag, ChecksumCRC32: out.ChecksumCRC32}
}

func (u testUpload) listParts(g *gateway) []types.Part {
	return value(g.ListParts(g.t.Context(), &awss3.ListPartsInput{Bucket: &u.bucket, Key: &u.key, UploadId: &u.id})).Parts
}

func (u testUpload) completion(parts ...types.CompletedPart) *awss3.CompleteMultipartUploadInput {
	return &awss3.CompleteMultipartUploadInput{
		Bucket: &u.bucket, Key: &u.key, UploadId: &u.id, MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
	}
}

func (u testUpload) abort(g *gateway) error {
	return errOf(g.AbortMultipartUpload(g.t.Context(), &awss3.AbortMultipartUploadInput{Bucket: &u.bucket, Key: &u.key, UploadId: &u.id}))
}

// waitForPurge waits until an upload's directory is gone.
func (u testUpload) waitForPurge(g *gateway) {
	dir := fmt.Sprintf("%s/%d/%s", uploads.DirName, uint64(value(g.stat(u.bucket)).Ino), u.id)
	testkit.Eventually(g.t, "the parts are deleted", func() bool { return keyspace.IsMissing(errOf(g.stat(dir))) })
}

func TestUploadThroughSeveralGateways(t *testing.T) {
	g := start(t, Config{})
	ctx, other, b := t.Context(), g.another(), g.bucket()
	first, source := noise(10, minPartBytes+1), noise(11, minPartBytes+100)
	g.put(b, "source", source)
	u := g.startUpload(b, "dir/key")
	replaced := u.part(g, 2, "replaced")
	u.part(g, 3, "not listed")
	copied := value(other.UploadPartCopy(ctx, &awss3.UploadPartCopyInput{
		Bucket: &b, Key: &u.key, UploadId: &u.id, PartNumber: new(int32(7)), CopySource: new(b + "/source"), CopySourceRange: new("bytes=3-"),
	}))
	parts := []types.CompletedPart{u.part(other, 2, first), {PartNumber: new(int32(7)), ETag: copied.CopyPartResult.ETag}, u.part(g, 10000, "end")}
	must(t, g.deleteKey(b, "source"))
	g.wantTree(b)

	wantCode(t, errOf(other.CompleteMultipartUpload(ctx, u.completion(replaced))), "InvalidPart")
	out := value(other.CompleteMultipartUpload(ctx, u.completion(parts...)))
	u.waitForPurge(g)
	want := first + source[3:] + "end"
	if g.get(b, u.key) != want || aws.ToString(out.ChecksumCRC64NVME) != checksumOf("CRC64NVME", want).Value {
		t.Error("the object or its checksum differs from the parts")
	}
	second := value(g.GetObject(ctx, &awss3.GetObjectInput{Bucket: &b, Key: &u.key, PartNumber: new(int32(2))}))
	if string(value(io.ReadAll(second.Body))) != source[3:] || *second.PartsCount != 3 || *copied.CopyPartResult.ETag != md5ETag(source[3:]) {
		t.Error("the second part differs from the copied range")
	}
	attrs := value(g.GetObjectAttributes(ctx, &awss3.GetObjectAttributesInput{
		Bucket: &b, Key: &u.key, PartNumberMarker: new("1"), MaxParts: new(int32(1)),
		ObjectAttributes: []types.ObjectAttributes{types.ObjectAttributesObjectParts},
	})).ObjectParts
	if len(attrs.Parts) != 1 || *attrs.Parts[0].Size != int64(len(source)-3) || !*attrs.IsTruncated {
		t.Errorf("attributes list the parts %+v", attrs)
	}
}

func TestPartOfEndedUploadIsRefused(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	b := g.bucket()
	u, half := g.startUpload(b, "key"), strings.Repeat("x", 20000)
	inodes := func() uint64 { return value(g.posix.Statfs(ctx)).Inodes }
	before, c := inodes(), g.dialRaw()
	in := &awss3.UploadPartInput{Bucket: &b, Key: new("key"), UploadId: &u.id, PartNumber: new(int32(1))}
	c.request("PUT", value(awss3.NewPresignClient(g.Client).PresignUploadPart(ctx, in)).URL, "Content-Length: 40000\r\n", half)
	testkit.Eventually(t, "the part has a file", func() bool { return inodes() != before })
	// This is the state between a completion and its purge.
	must(t, value(uploads.Store{FS: g.posix}.Open(ctx, value(g.stat(b)).Ino, u.id)).End(ctx))
	value(c.Write([]byte(half)))
	c.wantResponse(t, 404, "NoSuchUpload")
}

// Fault 7: retries of a completion race with each other and with later writes.
func TestCompletionIsRepeatable(t *testing.T) {
	g := start(t, Config{})
	ctx, b, gateways := t.Context(), g.bucket(), [2]*gateway{g, g.another()}
	for round := range 10 {
		u := g.startUpload(b, fmt.Sprint("dir/", round))
		in := u.completion(u.part(g, 1, "data"))
		if round%2 == 0 {
			in.IfNoneMatch = new("*")
		}
		etags := make([]string, 6)
		for _, err := range race(len(etags), gateways, func(g *gateway, i int) error {
			out, err := g.CompleteMultipartUpload(ctx, new(*in))
			if err == nil {
				etags[i] = *out.ETag
			}
			return err
		}) {
			must(t, err)
		}
		u.waitForPurge(g)
		etags = append(etags, *value(g.CompleteMultipartUpload(ctx, in)).ETag, *value(g.headObject(b, u.key)).ETag)
		if len(slices.Compact(etags)) != 1 || g.get(b, u.key) != "data" {
			t.Errorf("completions return the ETags %q", etags)
		}
	}
	for range 10 {
		u := g.startUpload(b, "key")
		in := u.completion(u.part(g, 1, "data"))
		for _, err := range race(4, gateways, func(g *gateway, _ int) error {
			if _, err := g.CompleteMultipartUpload(ctx, new(*in)); err != nil {
				return err
			}
			if _, err := g.tryPut(b, "key", "later"); err != nil {
				return err
			}
			if got, err := g.tryGet(b, "key"); err != nil || got != "later" {
				return fmt.Errorf("a repeated completion has replaced a later write: %q, %v", got, err)
			}
			return nil
		}) {
			if err != nil {
				wantCode(t, err, "NoSuchUpload")
			}
		}
	}
}

// A request that its client has given up on and repeated may still be running.
func TestCompletionSurvivesLateDuplicatePart(t *testing.T) {
	g := start(t, Config{})
	b, gateways := g.bucket(), [2]*gateway{g, g.another()}
	for range 10 {
		u := g.startUpload(b, "key")
		in := u.completion(u.part(g, 1, u.id))
		errs := race(4, gateways, func(g *gateway, i int) error {
			if i == 0 {
				return errOf(g.CompleteMultipartUpload(t.Context(), in))
			}
			return errOf(u.tryPart(g, 1, u.id))
		})
		must(t, errs[0])
		for _, err := range errs[1:] {
			if err != nil {
				wantCode(t, err, "NoSuchUpload")
			}
		}
		if got := g.get(b, "key"); got != u.id {
			t.Fatalf("object = %q, want %q", got, u.id)
		}
	}
}

// Fault 7: completing a large upload times out. The parts are sparse files that bypass the gateway,
// because 5 GiB of data would take too long.
func TestCompletionOfManyPartsMovesNoData(t *testing.T) {
	const count = 1000
	g := start(t, Config{})
	ctx, b := t.Context(), g.bucket()
	u := g.startUpload(b, "key")
	stored := value(uploads.Store{FS: g.posix}.Open(ctx, value(g.stat(b)).Ino, u.id))
	parts := make([]types.CompletedPart, count)
	mark := func(i int) string { return fmt.Sprintf("part %4d", i) }
	var group errgroup.Group
	group.SetLimit(32)
	for i := range parts {
		d := keyspace.Digest{SizeBytes: minPartBytes, ETag: md5ETag(mark(i)), DefaultChecksum: checksumOf("CRC64NVME", "").Value}
		parts[i] = types.CompletedPart{PartNumber: new(int32(i + 1)), ETag: &d.ETag}
		group.Go(func() error {
			f, err := stored.CreatePart(ctx, uploads.Owner{})
			if err != nil {
				return err
			}
			_, err = f.WriteAt(ctx, []byte(mark(i)), uint64(minPartBytes-len(mark(i))))
			return errors.Join(err, errOf(stored.PublishPart(ctx, f, i+1, d)), f.Close(ctx))
		})
	}
	must(t, group.Wait())

	before, began := g.metric("claudefs_wire_bytes_total"), time.Now()
	must(t, errOf(g.CompleteMultipartUpload(ctx, u.completion(parts...))))
	t.Logf("completion took %v", time.Since(began))
	if moved := g.metric("claudefs_wire_bytes_total") - before; moved == 0 || moved > count*4096 {
		t.Errorf("completion moved %.0f bytes", moved)
	}
	u.waitForPurge(g)
	object := value(g.stat(b + "/key"))
	if object.Size != count*minPartBytes {
		t.Fatalf("size = %d", object.Size)
	}
	for i := range parts {
		got := make([]byte, len(mark(i)))
		must(t, errOf(g.posix.ReadAt(ctx, cfs.Cred{}, object.Ino, got, uint64((i+1)*minPartBytes-len(got)))))
		if string(got) != mark(i) {
			t.Fatalf("found %q at the end of %q", got, mark(i))
		}
	}
}

func TestUploadsExpire(t *testing.T) {
	g := start(t, Config{})
	ctx, b := t.Context(), g.bucket()
	active, idle := g.startUpload(b, "active"), g.startUpload(b, "idle")
	idle.part(g, 1, "data")
	cutoff := time.Now()
	part := active.part(g, 1, "data")
	if n, err := g.another().server.backend.objects.ExpireUploads(ctx, cutoff); n != 1 || err != nil {
		t.Errorf("ExpireUploads = %d, %v; want 1", n, err)
	}
	idle.waitForPurge(g)
	wantCode(t, errOf(idle.tryPart(g, 2, "data")), "NoSuchUpload")
	must(t, errOf(g.CompleteMultipartUpload(ctx, active.completion(part))))
	active.waitForPurge(g)

	g.startUpload(b, "abandoned").part(g, 1, "data")
	must(t, g.deleteKey(b, "active"))
	must(t, errOf(g.DeleteBucket(ctx, &awss3.DeleteBucketInput{Bucket: &b})))
	g.wantTree(uploads.DirName)
}

func TestUploadDirectoryMustBelongToRoot(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	g.mkdirAll(uploads.DirName)
	g.chmod(uploads.DirName, 1000, 1000, 0o700)
	wantCode(t, errOf(g.CreateMultipartUpload(t.Context(), &awss3.CreateMultipartUploadInput{Bucket: &b, Key: new("key")})), "InvalidBucketState")
	g.wantTree(uploads.DirName)
}

func TestUploadsAfterRecursiveChmod(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	before := g.startUpload(b, "before")
	chmodAll := func(mode uint32) {
		for _, name := range append(g.tree(uploads.DirName), "") {
			g.chmod(uploads.DirName+"/"+name, 0, 0, mode)
		}
	}
	chmodAll(0o770)
	after := g.startUpload(b, "after")
	must(t, errOf(g.CompleteMultipartUpload(t.Context(), after.completion(after.part(g, 1, "x")))))
	after.waitForPurge(g)
	g.wantPermissions(uploads.DirName, "0:0 700")
	if _, err := before.tryPart(g, 1, "x"); !strings.Contains(fmt.Sprint(err), "chmod -R go=") {
		t.Errorf("an upload that other users could change: %v, want an error that names the repair", err)
	}
	chmodAll(0o700)
	before.part(g, 1, "x")
}

func TestUploadListingPagesWhileAborting(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	for _, key := range []string{"b", "a/2", "b", "a-1", "c/1", "a/1", "b"} {
		g.startUpload(b, key)
	}
	var got []string
	for in := (awss3.ListMultipartUploadsInput{Bucket: &b, Delimiter: new("/"), MaxUploads: new(int32(1))}); len(got) < 10; {
		out := value(g.ListMultipartUploads(t.Context(), &in))
		for _, p := range out.CommonPrefixes {
			got = append(got, *p.Prefix)
		}
		for _, u := range out.Uploads {
			got = append(got, *u.Key)
			must(t, testUpload{b, *u.Key, *u.UploadId}.abort(g))
		}
		if in.KeyMarker, in.UploadIdMarker = out.NextKeyMarker, out.NextUploadIdMarker; !*out.IsTruncated {
			break
		}
	}
	if want := []string{"a-1", "a/", "b", "b", "b", "c/"}; !slices.Equal(got, want) {
		t.Errorf("pages = %q, want %q", got, want)
	}
}
