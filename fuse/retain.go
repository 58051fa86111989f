package fuse

import (
	"maps"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
)

// maxHandedOver bounds the closed files whose pages outlast a takeover. The mount is paused while
// their versions are passed on.
const maxHandedOver = 128 << 10

// EndEpoch implements client.RetainingObserver.
func (k *caches) EndEpoch(retain client.RetainFunc) {
	var wg sync.WaitGroup
	defer wg.Wait()
	k.forgetMetadata(func() { wg.Go(func() { k.revalidateOpen(retain) }) })
}

// revalidateOpen drops the pages of the open files, in the background, except for those that retain
// has leased again. Reading a mapping sends no request, so this cannot be left to their next use.
func (k *caches) revalidateOpen(retain client.RetainFunc) {
	known := k.openContent()
	isKnown := func(h *openFile) bool { return known[h.ino].Ino != 0 }
	k.dropOpen(func(h *openFile) bool { return !isKnown(h) })
	current := retain(slices.Collect(maps.Values(known)))
	record := func(now client.Retained) {
		k.record(now.Ino, func(n *kernelcache.Record) { n.Retain(contentOf(now.Version, now.Size)) })
	}
	k.eachOpen(func(h *openFile) bool { return isKnown(h) && !current[h.ino].Unchanged }, func(ino cfs.Ino) error {
		err := k.dropInode(ino)
		if now, ok := current[ino]; ok && err == nil { // Later pages can then outlast the next epoch.
			record(now)
		}
		return err
	})
	for _, now := range current {
		if now.Unchanged {
			record(now)
		}
	}
	// Another client may have opened a file unnoticed, and must see the stores to its mappings.
	k.eachOpen(func(h *openFile) bool { return current[h.ino].Unchanged && h.canStore() }, k.writeBackMappings)
}

// openContent returns the versions of the open files' pages, as far as they are known.
func (k *caches) openContent() map[cfs.Ino]client.CachedContent {
	known := map[cfs.Ino]client.CachedContent{}
	for _, h := range k.fs.files.all {
		k.record(h.ino, func(n *kernelcache.Record) {
			if c, ok := n.OpenContent(); ok {
				known[h.ino] = client.CachedContent{Ino: h.ino, Version: c.Gen, Size: c.Size}
			}
		})
	}
	return known
}

func contentOf(gen, size uint64) kernelcache.Content {
	return kernelcache.Content{Version: kernelcache.Version{Gen: gen}, Size: size}
}

// CachedContent implements client.RetainingObserver.
func (k *caches) CachedContent() (files []client.CachedContent) {
	for ino, gen := range k.table.ClosedFiles(maxHandedOver) {
		files = append(files, client.CachedContent{Ino: ino, Version: gen})
	}
	for ino, f := range k.openContent() {
		// The successor would not know that these pages are about to be dropped.
		if !k.holds(ino, (*kernelcache.Record).Bypassed) {
			files = append(files, f)
		}
	}
	return files
}

// inherit records the versions of the pages that a previous daemon has left. The handles must have
// been restored.
func (k *caches) inherit(files []client.CachedContent) {
	for _, f := range files {
		k.record(f.Ino, func(n *kernelcache.Record) { n.Inherit(contentOf(f.Version, f.Size)) })
	}
}
