package s3

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
)

// race runs n requests at once, alternating between two gateways, and returns their errors.
func race(n int, gateways [2]*gateway, request func(g *gateway, i int) error) []error {
	errs, begin := make([]error, n), make(chan struct{})
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			<-begin
			errs[i] = request(gateways[i%2], i)
		})
	}
	close(begin)
	wg.Wait()
	return errs
}

// soleWinner returns the index of the only request whose precondition held.
func soleWinner(t *testing.T, errs []error) int {
	t.Helper()
	var winners []int
	for i, err := range errs {
		if err == nil {
			winners = append(winners, i)
		} else {
			wantCode(t, err, "PreconditionFailed")
		}
	}
	if len(winners) != 1 {
		t.Fatalf("winners = %v, want exactly one", winners)
	}
	return winners[0]
}

// Fault 8: several conditional writers all win.
func TestOneConditionalWriterWins(t *testing.T) {
	const writers = 16
	g := start(t, Config{})
	ctx, b, gateways := t.Context(), g.bucket(), [2]*gateway{g, g.another()}
	content := func(key string, ifMatch *string, i int) string { return fmt.Sprint(key, ifMatch != nil, i) }
	for name, write := range map[string]func(g *gateway, key, data string, ifMatch, ifNoneMatch *string) func() error{
		"put": func(g *gateway, key, data string, ifMatch, ifNoneMatch *string) func() error {
			in := &awss3.PutObjectInput{Bucket: &b, Key: &key, Body: strings.NewReader(data), IfMatch: ifMatch, IfNoneMatch: ifNoneMatch}
			return func() error { return errOf(g.PutObject(ctx, in)) }
		},
		"copy": func(g *gateway, key, data string, ifMatch, ifNoneMatch *string) func() error {
			source := strings.ReplaceAll(data, " ", "-") + "-source"
			g.put(b, source, data)
			in := &awss3.CopyObjectInput{Bucket: &b, Key: &key, CopySource: new(b + "/" + source), IfMatch: ifMatch, IfNoneMatch: ifNoneMatch}
			return func() error { return errOf(g.CopyObject(ctx, in)) }
		},
		"complete": func(g *gateway, key, data string, ifMatch, ifNoneMatch *string) func() error {
			u := g.startUpload(b, key)
			in := u.completion(u.part(g, 1, data))
			in.IfMatch, in.IfNoneMatch = ifMatch, ifNoneMatch
			return func() error { return errOf(g.CompleteMultipartUpload(ctx, in)) }
		},
	} {
		for round := range 3 {
			key := fmt.Sprintf("%s/%d/key", name, round)
			var ifMatch *string
			for _, ifNoneMatch := range []*string{new("*"), nil} {
				var requests []func() error
				for i := range writers {
					requests = append(requests, write(gateways[i%2], key, content(key, ifMatch, i), ifMatch, ifNoneMatch))
				}
				winner := soleWinner(t, race(writers, gateways, func(_ *gateway, i int) error { return requests[i]() }))
				for _, g := range gateways {
					if got, want := g.get(b, key), content(key, ifMatch, winner); got != want {
						t.Errorf("object = %q, want the winner's %q", got, want)
					}
				}
				ifMatch = value(g.headObject(b, key)).ETag
			}
		}
	}
	soleWinner(t, race(writers, gateways, func(g *gateway, _ int) error {
		return errOf(g.PutObject(ctx, &awss3.PutObjectInput{Bucket: &b, Key: new("marker/"), IfNoneMatch: new("*")}))
	}))
}

func TestConditionalIncrementsAreNotLost(t *testing.T) {
	const writers, increments = 4, 10
	g := start(t, Config{})
	b := g.bucket()
	g.put(b, "counter", "0")
	for _, err := range race(writers, [2]*gateway{g, g.another()}, func(g *gateway, _ int) error {
		for done := 0; done < increments; {
			old, err := g.tryGet(b, "counter")
			if err != nil {
				return err
			}
			_, err = g.PutObject(t.Context(), &awss3.PutObjectInput{
				Bucket: &b, Key: new("counter"), IfMatch: new(md5ETag(old)), Body: strings.NewReader(strconv.Itoa(value(strconv.Atoi(old)) + 1)),
			})
			if err == nil {
				done++
			} else if codeOf(err) != "PreconditionFailed" {
				return err
			}
		}
		return nil
	}) {
		must(t, err)
	}
	if got := g.get(b, "counter"); got != strconv.Itoa(writers*increments) {
		t.Errorf("counter = %s, want %d", got, writers*increments)
	}
}

func TestConditionalDeleteKeepsNewerObject(t *testing.T) {
	g := start(t, Config{})
	b, gateways := g.bucket(), [2]*gateway{g, g.another()}
	for range 30 {
		etag := g.put(b, "key", "old")
		errs := race(2, gateways, func(g *gateway, i int) error {
			if i == 0 {
				return errOf(g.tryPut(b, "key", "new"))
			}
			return errOf(g.DeleteObject(t.Context(), &awss3.DeleteObjectInput{Bucket: &b, Key: new("key"), IfMatch: &etag}))
		})
		if must(t, errs[0]); errs[1] != nil {
			wantCode(t, errs[1], "PreconditionFailed")
		}
		if got := g.get(b, "key"); got != "new" {
			t.Fatalf("object = %q", got)
		}
	}
}

// Fault 6: the pruning of directories races with writes.
func TestPruningRacesWithWrites(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	keys := []string{"a/b/c/0", "a/b/c/1", "a/b/2", "a/b/c/", "a/b/", "a/b/d/3"}
	for i, err := range race(len(keys), [2]*gateway{g, g.another()}, func(g *gateway, i int) error {
		for round := range 40 {
			if _, err := g.tryPut(b, keys[i], ""); err != nil {
				return fmt.Errorf("round %d: %w", round, err)
			}
			if _, err := g.tryGet(b, keys[i]); err != nil {
				return fmt.Errorf("round %d: an acknowledged object is lost: %w", round, err)
			}
			if err := g.deleteKey(b, keys[i]); err != nil {
				return fmt.Errorf("round %d: %w", round, err)
			}
		}
		return nil
	}) {
		if err != nil {
			t.Errorf("%s: %v", keys[i], err)
		}
	}
	g.wantTree(b)
}

// The SDK verifies each body against the checksum that comes with it.
func TestReadsDuringOverwritesAreConsistent(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	g.put(b, "key", strings.Repeat("a", 'a'*300))
	for _, err := range race(6, [2]*gateway{g, g.another()}, func(g *gateway, i int) error {
		for round := range 40 {
			if letter := 'a' + round%26; i < 2 {
				if _, err := g.tryPut(b, "key", strings.Repeat(string(rune(letter)), letter*300)); err != nil {
					return err
				}
			} else if got, err := g.tryGet(b, "key"); err != nil {
				return err
			} else if got == "" || got != strings.Repeat(got[:1], int(got[0])*300) {
				return fmt.Errorf("read a torn object of %d bytes", len(got))
			}
		}
		return nil
	}) {
		must(t, err)
	}
}

func TestWritersOfOneKeyDoNotRetry(t *testing.T) {
	const writers, commandsPerPut = 32, 3
	g := start(t, Config{})
	b := g.bucket()
	before := g.metric("claudefs_wire_seconds", "command")
	for _, err := range race(writers, [2]*gateway{g, g}, func(g *gateway, _ int) error { return errOf(g.tryPut(b, "key", "x")) }) {
		must(t, err)
	}
	// The replaced file may still be open, and then takes a command to release.
	if n := g.metric("claudefs_wire_seconds", "command") - before; n > writers*(commandsPerPut+1) {
		t.Errorf("%d writers sent %.0f commands", writers, n)
	}
}
