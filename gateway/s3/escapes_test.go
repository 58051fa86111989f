package s3

import "testing"

// From 3.6, fiber decodes and normalizes a path that versitygw has already decoded, so a request
// reaches another key or bucket than the one that it names.
func TestKeysWithEscapesAreStoredLiterally(t *testing.T) {
	g := start(t, Config{})
	bucket := g.bucket()
	for _, key := range []string{"100%", "%41", "a%2fb", "%2e/a", "%2e%2e/b", "dir/%2E%2E/c"} {
		if _, err := g.tryPut(bucket, key, key); err != nil {
			t.Errorf("put %q: %v", key, err)
		} else if _, err := g.stat(bucket + "/" + key); err != nil {
			t.Errorf("%q is stored under another name: %v", key, err)
		} else if got := g.get(bucket, key); got != key {
			t.Errorf("get %q: got the content of %q", key, got)
		}
	}
}
