package main

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestCacheDirectoryMustBeOutsideTheMount(t *testing.T) {
	dir := t.TempDir()
	err := errors.Join(os.MkdirAll(dir+"/mnt/sub", 0o755), os.Mkdir(dir+"/mnt2", 0o755),
		os.Symlink("mnt", dir+"/alias"), os.Symlink("mnt/sub", dir+"/in"), os.Symlink("../mnt2", dir+"/mnt/out"))
	if err != nil {
		t.Fatal(err)
	}
	for cache, refused := range map[string]bool{
		"/mnt": true, "/mnt/new/cache": true, "/alias/cache": true, "/in/cache": true, "/mnt/out/cache": true,
		"/mnt2": false, "/new/cache": false,
	} {
		for _, point := range []string{"/mnt", "/alias"} {
			var f mountFlags
			f.CacheDir = dir + cache
			if err := f.checkCacheOutside(dir + point); (err != nil) != refused {
				t.Errorf("%s for a mount at %s: got %v", cache, point, err)
			}
		}
	}
}

func TestCacheDirListIsRefused(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(dir+"/pci-0000:01", 0o755); err != nil {
		t.Fatal(err)
	}
	for text, refused := range map[string]bool{
		"/nvme0:/nvme1": true, "/nvme0,/nvme1": true, "/nvme0 /nvme1": true, "/nvme*/cache": true, "a:b": true,
		dir + "/new cache": false, dir + "/pci-0000:01": false, dir + "/pci-0000:01/cache": false,
	} {
		f := &mountFlags{}
		f.CacheDir, f.CacheSize = text, 1<<30
		if err := f.checkCache(); (err != nil) != refused || refused && !strings.Contains(err.Error(), "RAID 0") {
			t.Errorf("%q: %v", text, err)
		}
	}
}
