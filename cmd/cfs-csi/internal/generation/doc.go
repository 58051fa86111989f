// Package generation locates the mounts of a class on a node.
//
//	class := generation.Class{Dir: "/var/lib/claudefs-csi/mounts", Name: "fast"}
//	number, err := class.Current()
//	point := class.Point(number)
//
// A generation is one mount of a class, with settings that never change. New pods get the current
// generation. An older one stays for as long as pods use it. The directory holds:
//
//	CLASS, CLASS.1, ...  the mount points; release 0.3.0 has only the first
//	POINT.json           the settings of a generation
//	POINT.lock           locked while a supervisor starts its daemon or removes it
//	POINT.pin            share-locked by each process that is about to use it
//	CLASS.current        the current number, locked by the leading supervisor
//	CLASS.table          locked while a supervisor adds or removes a generation
package generation
