package s3

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/internal/testkit"
)

// listQuery is a listing to read page by page.
type listQuery struct {
	prefix, delimiter, after string
	pageSize                 int32
	v1                       bool
}

// merge returns the keys and common prefixes of a page in one order, after checking each list's.
func merge(t testing.TB, objects []types.Object, prefixes []types.CommonPrefix) (keys []string) {
	var common []string
	for _, o := range objects {
		keys = append(keys, value(url.QueryUnescape(*o.Key)))
	}
	for _, p := range prefixes {
		common = append(common, value(url.QueryUnescape(*p.Prefix)))
	}
	if !slices.IsSorted(keys) || !slices.IsSorted(common) {
		t.Errorf("a page is out of order: %q, %q", keys, common)
	}
	return slices.Sorted(slices.Values(append(keys, common...)))
}

// listPage returns a page, and the marker or token of the next one.
func (g *gateway) listPage(bucket string, q listQuery, next string) ([]string, string) {
	g.t.Helper()
	if q.v1 {
		out, err := g.ListObjects(g.t.Context(), &awss3.ListObjectsInput{
			Bucket: &bucket, Prefix: &q.prefix, Delimiter: &q.delimiter, Marker: new(max(q.after, next)), MaxKeys: &q.pageSize, EncodingType: "url",
		})
		must(g.t, err)
		if next = ""; *out.IsTruncated {
			next = value(url.QueryUnescape(*out.NextMarker))
		}
		return merge(g.t, out.Contents, out.CommonPrefixes), next
	}
	out, err := g.ListObjectsV2(g.t.Context(), &awss3.ListObjectsV2Input{
		Bucket: &bucket, Prefix: &q.prefix, Delimiter: &q.delimiter, StartAfter: &q.after, ContinuationToken: &next, MaxKeys: &q.pageSize, EncodingType: "url",
	})
	must(g.t, err)
	if next = ""; *out.IsTruncated {
		next = *out.NextContinuationToken
	}
	return merge(g.t, out.Contents, out.CommonPrefixes), next
}

// listAll reads all pages, from each of the gateways in turn.
func listAll(bucket string, q listQuery, gateways ...*gateway) (all []string) {
	for i, next := 0, ""; i == 0 || next != ""; i++ {
		g, previous := gateways[i%len(gateways)], next
		var page []string
		if page, next = g.listPage(bucket, q, next); next != "" && (len(page) != int(q.pageSize) || next == previous) {
			g.t.Fatalf("%+v: truncated page %q, followed by %q", q, page, next)
		}
		all = append(all, page...)
	}
	return all
}

// listModel returns what S3 lists for a bucket with the sorted keys.
func listModel(keys []string, q listQuery) (want []string) {
	for _, key := range keys {
		rest, ok := strings.CutPrefix(key, q.prefix)
		if i := strings.Index(rest, q.delimiter); ok && q.delimiter != "" && i >= 0 {
			key = q.prefix + rest[:i+len(q.delimiter)]
		}
		if ok && key > q.after {
			want = append(want, key)
		}
	}
	return slices.Compact(want)
}

func wantKeys(t testing.TB, what any, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%+v: listed %q, want %q", what, got, want)
	}
}

func TestListingOrder(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	keys := []string{"a b/c", "a!", "a-b", "a.d.e/x", "a.d/", "a.d/x", "a.txt", "a/", "a/x", "a/x-1/y", "a0", "b\x01\t", "b%2F+", "é/ü", "😀"}
	for _, key := range keys {
		g.put(b, key, "")
	}
	for _, q := range []listQuery{{pageSize: 1000}, {pageSize: 1}, {pageSize: 1, v1: true}, {pageSize: 1, delimiter: "/"}, {pageSize: 2, delimiter: "/", v1: true}} {
		wantKeys(t, q, listAll(b, q, g), listModel(keys, q)...)
	}
}

func TestListingMatchesModel(t *testing.T) {
	t.Parallel()
	g := start(t, Config{})
	b, other, rng := g.bucket(), g.another(), rand.New(rand.NewPCG(1, 2))
	// The alphabet has bytes on both sides of the slash.
	text := func(alphabet string, maxLen int) (s string) {
		for range rng.IntN(maxLen + 1) {
			s += string(alphabet[rng.IntN(len(alphabet))])
		}
		return s
	}
	var keys []string
	for len(keys) < 80 {
		key := text("a.", 1) + text("a-.0//", 6)
		if keyspace.CheckKey(key) != nil {
			continue
		}
		if _, err := g.tryPut(b, key, ""); err == nil && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	fragment := func() string {
		key := keys[rng.IntN(len(keys))]
		return key[:rng.IntN(len(key)+1)] + []string{"", "", text("a-.0/", 2), "\x00", strings.Repeat("-", 300)}[rng.IntN(5)]
	}
	for range 400 {
		q := listQuery{delimiter: []string{"", "/", "/", "-", "a/", "/a"}[rng.IntN(6)], pageSize: 1 + rng.Int32N(20), v1: rng.IntN(2) == 0}
		if rng.IntN(2) == 0 {
			q.prefix = fragment()
		}
		if rng.IntN(3) > 0 {
			q.after = fragment()
		}
		wantKeys(t, q, listAll(b, q, g, other), listModel(keys, q)...)
	}
}

func TestListingOfPOSIXTree(t *testing.T) {
	g, ctx, root := start(t, Config{}), t.Context(), cfs.Cred{}
	b := g.bucket()
	for _, name := range []string{"file", "bad\xff", "private/secret", "search-only/known", "z"} {
		g.writeFile(b+"/"+name, "data")
	}
	g.mkdirAll(b + "/empty")
	dir := g.mkdirAll(b)
	value(g.posix.Mknod(ctx, root, dir, "fifo", cfs.ModeFIFO|0o644, 0))
	for name, target := range map[string]string{"link": "file", "outside": "../" + b + "/file", "loop": "."} {
		value(g.posix.Symlink(ctx, root, dir, name, target))
	}
	g.chmod(b+"/private", 0, 0, 0o744)
	g.chmod(b+"/search-only", 0, 0, 0o711)
	user := g.as(1000, 1000)
	wantKeys(t, "root", listAll(b, listQuery{pageSize: 2}, g), "file", "link", "private/secret", "search-only/known", "z")
	wantKeys(t, "user", listAll(b, listQuery{pageSize: 2}, user), "file", "link", "z")
	wantKeys(t, "marker", listAll(b, listQuery{pageSize: 2, after: "search-only/k"}, user), "z")
	wantKeys(t, "delimiter", listAll(b, listQuery{pageSize: 2, delimiter: "/"}, user), "empty/", "file", "link", "private/", "search-only/", "z")
	for _, prefix := range []string{"loop/", "../", "file/", "/"} {
		wantKeys(t, prefix, listAll(b, listQuery{pageSize: 2, prefix: prefix}, g))
	}
	wantCode(t, errOf(user.ListObjectsV2(ctx, &awss3.ListObjectsV2Input{Bucket: &b, Prefix: new("search-only/known")})), "AccessDenied")
	wantCode(t, errOf(g.ListObjectsV2(ctx, &awss3.ListObjectsV2Input{Bucket: &b, ContinuationToken: new("%")})), "InvalidArgument")

	listed := value(g.ListObjectVersions(ctx, &awss3.ListObjectVersionsInput{Bucket: &b})).Versions[0]
	head := value(g.HeadObject(ctx, &awss3.HeadObjectInput{Bucket: &b, Key: listed.Key, VersionId: listed.VersionId}))
	if *listed.ETag != *head.ETag || *listed.Size != 4 || !listed.LastModified.Equal(*head.LastModified) {
		t.Errorf("listed %s with %d bytes at %v; HEAD has %s at %v", *listed.ETag, *listed.Size, listed.LastModified, *head.ETag, head.LastModified)
	}
}

// A page makes the same requests, and fetches the same bytes, whatever the size of its directory.
func TestListingCostIsIndependentOfDirectorySize(t *testing.T) {
	const small, large, maxRequests = 2200, 22000, 30
	g := start(t, Config{})
	b, c := g.bucket(), connect(t, client.Config{WriteBehind: true})
	for name, files := range map[string]int{"small": small, "large": large} {
		dir := g.mkdirAll(b + "/" + name)
		for i := range files {
			value(c.Create(t.Context(), cfs.Cred{}, dir, fmt.Sprintf("f-%06d", i), cfs.ModeRegular|0o644, 0, "", true))
		}
	}
	g.writeFile(b+"/large/g", "")
	must(t, c.Close(t.Context()))
	cost := func(q listQuery, want int) (requests, bytes float64) {
		cold := g.another()
		// Until then, it repeats its lookups.
		testkit.Eventually(t, "the gateway gets leases", func() bool {
			before := cold.metric("claudefs_wire_seconds", "query")
			value(cold.server.fs.GetAttr(t.Context(), cfs.RootIno))
			return cold.metric("claudefs_wire_seconds", "query") == before
		})
		requests, bytes = -cold.metric("claudefs_wire_seconds", "query"), -cold.metric("claudefs_wire_bytes_total")
		if page, _ := cold.listPage(b, q, ""); len(page) != want {
			t.Errorf("%+v: %d keys, want %d", q, len(page), want)
		}
		return requests + cold.metric("claudefs_wire_seconds", "query"), bytes + cold.metric("claudefs_wire_bytes_total")
	}
	requests, bytes := cost(listQuery{prefix: "small/", after: "small/f-000500", pageSize: 1000}, 1000)
	t.Logf("%v requests, %v bytes", requests, bytes)
	if requests < 1 || requests > maxRequests {
		t.Errorf("a page took %v requests, want 1 to %d", requests, maxRequests)
	}
	for q, want := range map[listQuery]int{
		{prefix: "large/", pageSize: 1000}:                          1000,
		{prefix: "large/", after: "large/f-015000", pageSize: 1000}: 1000,
		{after: "large/f-015000", pageSize: 1000, v1: true}:         1000,
		{prefix: "large/f-0150", pageSize: 1000}:                    100,
		{prefix: "large/", delimiter: "-", pageSize: 1000}:          2,
		{delimiter: "/", pageSize: 1000}:                            2,
	} {
		r, n := cost(q, want)
		if r > maxRequests || n > 2.5*bytes {
			t.Errorf("%+v: %v requests and %v bytes; the small directory took %v and %v", q, r, n, requests, bytes)
		}
	}
}
