package proto

import (
	"iter"
	"math/bits"

	"github.com/claudefs/claudefs/internal/xdr"
)

// Attr is the number of a file attribute.
type Attr uint8

// The attributes.
const (
	AttrSupportedAttrs    Attr = 0
	AttrType              Attr = 1
	AttrFHExpireType      Attr = 2
	AttrChange            Attr = 3
	AttrSize              Attr = 4
	AttrLinkSupport       Attr = 5
	AttrSymlinkSupport    Attr = 6
	AttrNamedAttr         Attr = 7
	AttrFSID              Attr = 8
	AttrUniqueHandles     Attr = 9
	AttrLeaseTime         Attr = 10
	AttrRdAttrError       Attr = 11
	AttrACL               Attr = 12
	AttrACLSupport        Attr = 13
	AttrCanSetTime        Attr = 15
	AttrCaseInsensitive   Attr = 16
	AttrCasePreserving    Attr = 17
	AttrChownRestricted   Attr = 18
	AttrFileHandle        Attr = 19
	AttrFileID            Attr = 20
	AttrFilesAvail        Attr = 21
	AttrFilesFree         Attr = 22
	AttrFilesTotal        Attr = 23
	AttrHomogeneous       Attr = 26
	AttrMaxFileSize       Attr = 27
	AttrMaxLink           Attr = 28
	AttrMaxName           Attr = 29
	AttrMaxRead           Attr = 30
	AttrMaxWrite          Attr = 31
	AttrMode              Attr = 33
	AttrNoTrunc           Attr = 34
	AttrNumLinks          Attr = 35
	AttrOwner             Attr = 36
	AttrOwnerGroup        Attr = 37
	AttrRawDev            Attr = 41
	AttrSpaceAvail        Attr = 42
	AttrSpaceFree         Attr = 43
	AttrSpaceTotal        Attr = 44
	AttrSpaceUsed         Attr = 45
	AttrTimeAccess        Attr = 47
	AttrTimeAccessSet     Attr = 48
	AttrTimeCreate        Attr = 50
	AttrTimeDelta         Attr = 51
	AttrTimeMetadata      Attr = 52
	AttrTimeModify        Attr = 53
	AttrTimeModifySet     Attr = 54
	AttrMountedOnFileID   Attr = 55
	AttrFSLayoutTypes     Attr = 62
	AttrSuppAttrExclCreat Attr = 75
	AttrModeUmask         Attr = 81 // in minor version 2
	AttrXattrSupport      Attr = 82 // in minor version 2
)

// maxBitmapWords bounds a bitmap on the wire.
const maxBitmapWords = 16

// Bitmap is a set of attributes.
type Bitmap [3]uint32

// BitmapOf returns the set of the given attributes.
func BitmapOf(attrs ...Attr) (b Bitmap) {
	for _, a := range attrs {
		b.Add(a)
	}
	return b
}

// ReadBitmap decodes a bitmap. Its last bit, which no version of the protocol defines, is set if
// the input has members that a Bitmap cannot hold.
func ReadBitmap(r *xdr.Reader) (b Bitmap) {
	for i := range r.Count(maxBitmapWords) {
		if word := r.Uint32(); i < len(b) {
			b[i] = word
		} else if word != 0 {
			b[len(b)-1] |= 1 << 31
		}
	}
	return b
}

// Write encodes the bitmap.
func (b Bitmap) Write(w *xdr.Writer) {
	n := len(b)
	for n > 0 && b[n-1] == 0 {
		n--
	}
	w.Uint32(uint32(n))
	for _, word := range b[:n] {
		w.Uint32(word)
	}
}

// Add adds a to the set.
func (b *Bitmap) Add(a Attr) { b[a/32] |= 1 << (a % 32) }

// Has reports whether a is in the set.
func (b Bitmap) Has(a Attr) bool { return b[a/32]&(1<<(a%32)) != 0 }

// Empty reports whether the set has no members.
func (b Bitmap) Empty() bool { return b == Bitmap{} }

// And returns the intersection of two sets.
func (b Bitmap) And(o Bitmap) Bitmap { return Bitmap{b[0] & o[0], b[1] & o[1], b[2] & o[2]} }

// Without returns the members of b that are not in o.
func (b Bitmap) Without(o Bitmap) Bitmap { return b.And(Bitmap{^o[0], ^o[1], ^o[2]}) }

// All yields the members in ascending order, in which their values are encoded.
func (b Bitmap) All() iter.Seq[Attr] {
	return func(yield func(Attr) bool) {
		for i, word := range b {
			for ; word != 0; word &= word - 1 {
				if !yield(Attr(32*i + bits.TrailingZeros32(word))) {
					return
				}
			}
		}
	}
}
