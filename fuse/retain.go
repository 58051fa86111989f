package fuse

import (
	"maps"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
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
		v := k.fs.sizer.views.get(now.Ino)
		v.update(func() { v.content = contentVersion{fileVersion{gen: now.Version}, now.Size} })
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
		// Both are lower bounds. The first follows other mounts' changes, the second this one's.
		v, advanced := k.fs.sizer.views.get(h.ino), k.fs.pageCache.versionOf(h.ino)
		v.update(func() {
			if v.content.gen != 0 && !v.backed {
				known[h.ino] = client.CachedContent{Ino: h.ino, Version: max(v.content.gen, advanced), Size: v.content.size}
			}
		})
	}
	return known
}

// CachedContent implements client.RetainingObserver.
func (k *caches) CachedContent() []client.CachedContent {
	files := slices.AppendSeq(k.fs.pageCache.closedFiles(maxHandedOver), maps.Values(k.openContent()))
	// The successor would not know that these pages are about to be dropped.
	return slices.DeleteFunc(files, func(f client.CachedContent) bool { return k.arePassed(f.Ino) })
}

// inherit records the versions of the pages that a previous daemon has left. The handles must have
// been restored.
func (k *caches) inherit(files []client.CachedContent) {
	for _, f := range files {
		version := fileVersion{gen: f.Version}
		k.fs.pageCache.validate(f.Ino, version, false)
		k.fs.pageCache.confirm(f.Ino, version)
		k.fs.pageCache.deferRecall(f.Ino) // The lease of a closed file may have ended.
		v := k.fs.sizer.views.get(f.Ino)
		v.update(func() { v.content = contentVersion{version, f.Size} })
	}
}
