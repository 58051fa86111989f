package nvme

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

// A binding records the identity of the cluster that a device belongs to. The cluster ID in the
// superblock cannot do that, because it is a name that a new cluster may reuse. The binding has
// blocks of its own, so that writing it never puts a superblock at risk and release 641886e, which
// does not read those blocks, can still use the device.
const (
	bindingMagic   = "CFSBOUND"
	bindingVersion = 1
)

// bindingOffsets returns the locations of the two copies: after the state slots, and before the
// second superblock.
func bindingOffsets() [2]int64 {
	return [2]int64{(1 + stateSlots) * cfs.BlockSize, HeaderAreaBytes - 2*cfs.BlockSize}
}

// encodeBinding fills the block for device offset off.
func encodeBinding(blk []byte, formatting, cluster cfs.UUID, off int64) {
	clear(blk)
	copy(blk, bindingMagic)
	binary.LittleEndian.PutUint16(blk[8:], bindingVersion)
	copy(blk[16:32], formatting[:])
	copy(blk[32:48], cluster[:])
	sealBlock(blk, off)
}

// decodeBinding returns the cluster identity in the block from device offset off. It returns
// NotFound if the block is not a binding of this formatting, and Corrupt if it is damaged.
func decodeBinding(blk []byte, formatting cfs.UUID, off int64) (cfs.UUID, error) {
	if len(blk) < cfs.BlockSize || !bytes.HasPrefix(blk, []byte(bindingMagic)) || cfs.UUID(blk[16:32]) != formatting {
		return cfs.UUID{}, cfs.NotFound
	}
	if !blockSealed(blk, off) {
		return cfs.UUID{}, cfs.Errorf("cluster binding", cfs.Corrupt, "checksum mismatch at offset %d", off)
	}
	if v := binary.LittleEndian.Uint16(blk[8:]); v != bindingVersion {
		return cfs.UUID{}, cfs.Errorf("cluster binding", cfs.Unsupported, "unsupported version %d at offset %d, want %d", v, off, bindingVersion)
	}
	return cfs.UUID(blk[32:48]), nil
}

// bindingCopy is the result of reading one copy.
type bindingCopy struct {
	off     int64
	cluster cfs.UUID
	err     error
}

// readBindings reads both copies, using blk as the buffer.
func readBindings(dev Device, formatting cfs.UUID, blk []byte) (copies [2]bindingCopy) {
	for i, off := range bindingOffsets() {
		c := &copies[i]
		if c.off, c.err = off, dev.Read(blk, off); c.err == nil {
			c.cluster, c.err = decodeBinding(blk, formatting, off)
		}
	}
	return copies
}

// boundTo returns the identity that the copies hold, or zero if the device is unbound. A damaged
// copy counts as absent, because a power cut during Bind can leave one.
func boundTo(copies [2]bindingCopy) (cfs.UUID, error) {
	for _, c := range copies {
		if c.err == nil || errors.Is(c.err, cfs.Unsupported) {
			return c.cluster, c.err
		}
	}
	if errors.Is(copies[0].err, cfs.IO) && errors.Is(copies[1].err, cfs.IO) {
		return cfs.UUID{}, copies[0].err
	}
	return cfs.UUID{}, nil
}

// ReadBinding returns the identity of the cluster that the device with superblock sb is bound to,
// or zero if it is unbound. Formatting a device unbinds it.
func ReadBinding(dev Device, sb Superblock) (cfs.UUID, error) {
	mem, err := newScratch(cfs.BlockSize)
	if err != nil {
		return cfs.UUID{}, err
	}
	defer mem.free()
	return boundTo(readBindings(dev, sb.UUID, mem.p))
}

// Bind durably binds the device with superblock sb to a cluster identity. It writes only the copies
// that are missing or damaged, and it may run while a Log has the device open. It returns
// WrongCluster if the device is bound to another identity.
func Bind(dev Device, sb Superblock, cluster cfs.UUID) error {
	op := "bind " + dev.Info().Path
	if cluster == (cfs.UUID{}) {
		return cfs.Errorf(op, cfs.Invalid, "the cluster identity is zero")
	}
	mem, err := newScratch(cfs.BlockSize)
	if err != nil {
		return err
	}
	defer mem.free()
	copies := readBindings(dev, sb.UUID, mem.p)
	switch old, err := boundTo(copies); {
	case err != nil:
		return err
	case old != (cfs.UUID{}) && old != cluster:
		return cfs.Errorf(op, cfs.WrongCluster, "already bound to cluster identity %s", old)
	}
	for _, c := range copies {
		if c.err == nil {
			continue
		}
		encodeBinding(mem.p, sb.UUID, cluster, c.off)
		if err := dev.Write([]iopath.WriteOp{{P: mem.p, Off: c.off, Sync: true}}); err != nil {
			return err
		}
	}
	return nil
}

// checkBinding reports the device's binding and any damaged copy of it.
func (c *checker) checkBinding(dev Device) error {
	mem, err := newScratch(cfs.BlockSize)
	if err != nil {
		return err
	}
	defer mem.free()
	copies := readBindings(dev, c.sb.UUID, mem.p)
	for _, b := range copies {
		switch cfs.KindOf(b.err) {
		case cfs.Corrupt:
			c.add(Problem{Kind: ProblemBinding, Segment: none, Offset: b.off, Text: b.err.Error(), Crash: true})
		case cfs.IO:
			c.add(Problem{Kind: ProblemUnreadable, Segment: none, Offset: b.off, Text: b.err.Error()})
		}
	}
	cluster, err := boundTo(copies)
	c.startFails(err)
	if cluster != (cfs.UUID{}) {
		c.report.ClusterIdentity = cluster.String()
	}
	return nil
}
