package nvme

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

// formatSim formats a simulated device whose bytes all have the value fill.
func formatSim(t *testing.T, fill byte) (*simDevice, Superblock) {
	t.Helper()
	dev := newSimDevice(bytes.Repeat([]byte{fill}, int(deviceBytes(4))))
	return dev, mustFormat(t, dev, false)
}

func mustFormat(t *testing.T, dev Device, force bool) Superblock {
	t.Helper()
	if err := Format(dev, Superblock{ClusterID: testCluster, SegmentBytes: testSegment}, force); err != nil {
		t.Fatal(err)
	}
	sb, err := ReadSuperblock(dev)
	if err != nil {
		t.Fatal(err)
	}
	return sb
}

func wantBinding(t *testing.T, dev Device, sb Superblock, want cfs.UUID) {
	t.Helper()
	if got, err := ReadBinding(dev, sb); got != want || err != nil {
		t.Fatalf("bound to %s, %v, want %s", got, err, want)
	}
}

func TestBind(t *testing.T) {
	dev, sb := formatSim(t, 0)
	cluster := newUUID()
	wantBinding(t, dev, sb, cfs.UUID{})
	before := dev.content()
	if err := Bind(dev, sb, cluster); err != nil {
		t.Fatal(err)
	}
	dev = dev.afterPowerCut()
	wantBinding(t, dev, sb, cluster)

	after := dev.content()
	for _, off := range bindingOffsets() {
		clear(after[off : off+cfs.BlockSize])
	}
	if !bytes.Equal(before, after) {
		t.Error("Bind wrote outside its two blocks")
	}
	if err := Bind(dev, sb, newUUID()); !errors.Is(err, cfs.WrongCluster) {
		t.Errorf("binding to a second identity: %v", err)
	}
	if err := Bind(dev, sb, cfs.UUID{}); !errors.Is(err, cfs.Invalid) {
		t.Errorf("binding to the zero identity: %v", err)
	}
	wantBinding(t, dev, sb, cluster)
	wantBinding(t, dev, mustFormat(t, dev, true), cfs.UUID{})
}

// A power cut can tear the write of either copy at any sector. The device is then unbound or bound
// correctly, and the next Bind completes the work.
func TestBindSurvivesTornWrites(t *testing.T) {
	const sectorBytes = 512
	cluster := newUUID()
	for torn := range 2 {
		for sectors := range cfs.BlockSize / sectorBytes {
			dev, sb := formatSim(t, 0)
			writes := 0
			cut := &faulty{Device: dev}
			cut.set(func(op iopath.WriteOp) error {
				if writes++; writes <= torn {
					return nil
				}
				op.P = append(bytes.Clone(op.P[:sectors*sectorBytes]), make([]byte, cfs.BlockSize-sectors*sectorBytes)...)
				return errors.Join(dev.Write([]iopath.WriteOp{op}), cfs.IO)
			}, nil)
			if err := Bind(cut, sb, cluster); err == nil {
				t.Fatal("Bind hid a write error")
			}
			next := dev.afterPowerCut()
			wantBinding(t, next, sb, [2]cfs.UUID{{}, cluster}[torn])
			report, err := Check(t.Context(), next, CheckOptions{})
			if err != nil || report.Unexplained != 0 || report.ByKind[ProblemBinding] != min(sectors, 1) {
				t.Fatalf("copy %d torn after %d sectors: %+v, %v", torn, sectors, report, err)
			}
			if err := Bind(next, sb, cluster); err != nil {
				t.Fatal(err)
			}
			report, err = Check(t.Context(), next, CheckOptions{})
			if err != nil || !report.Clean() || report.ClusterIdentity != cluster.String() {
				t.Fatalf("after the second Bind: %+v, %v", report, err)
			}
		}
	}
}

func FuzzDecodeBinding(f *testing.F) {
	formatting, off := cfs.UUID{1}, bindingOffsets()[0]
	seed := make([]byte, cfs.BlockSize)
	encodeBinding(seed, formatting, cfs.UUID{2}, off)
	f.Add(seed)
	f.Add([]byte(bindingMagic))
	f.Fuzz(func(t *testing.T, blk []byte) {
		if cluster, err := decodeBinding(blk, formatting, off); err == nil && !bytes.Equal(cluster[:], blk[32:48]) {
			t.Errorf("decoded %s from %x", cluster, blk[32:48])
		}
	})
}

func TestDeviceOfOnesIsBlank(t *testing.T) {
	r := newRig(t)
	dev, sb := formatSim(t, 0xff)
	wantBinding(t, dev, sb, cfs.UUID{})
	l, err := OpenLog(dev, r.arena, LogOptions{})
	if err != nil {
		t.Fatal(err)
	}
	r.mustPut(l, testKey(1), cfs.BlockSize)
	dev = dev.afterPowerCut()
	_ = l.Close() // It fails if the power cut has interrupted a background write.
	if report, err := Check(t.Context(), dev, CheckOptions{}); err != nil || !report.Clean() {
		t.Errorf("%+v, %v", report, err)
	}
	r.mustCheck(r.log(dev, LogOptions{}), testKey(1), cfs.BlockSize)

	for _, c := range []struct{ fill, odd byte }{{0xff, 0}, {0, 0xff}, {0xaa, 0xaa}} {
		image := bytes.Repeat([]byte{c.fill}, int(deviceBytes(4)))
		image[HeaderAreaBytes-1] = c.odd
		if err := CheckBlank(newSimDevice(image)); !errors.Is(err, cfs.Exists) {
			t.Errorf("%#x with one byte %#x: %v", c.fill, c.odd, err)
		}
	}
}

func TestProbeReadsDevicesInUse(t *testing.T) {
	r := newRig(t)
	file := r.file(deviceBytes(4))
	if _, err := Probe(file); !errors.Is(err, cfs.NotFound) {
		t.Errorf("blank file: %v", err)
	}
	want := mustFormat(t, r.open(file), false)
	if got, err := Probe(file); got != want || err != nil {
		t.Errorf("locked file: %+v, %v", got, err)
	}
	if _, err := Probe(os.DevNull); !errors.Is(err, cfs.Invalid) {
		t.Errorf("%s: %v", os.DevNull, err)
	}
	loop := loopDevice(t, r.copyFile(file))
	r.open(loop)
	if got, err := Probe(loop); got != want || err != nil {
		t.Errorf("claimed block device: %+v, %v", got, err)
	}
}
