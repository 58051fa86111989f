package dirty

// Placement says where the bytes of a write belong in the file.
type Placement uint8

// The placements.
const (
	// AtOffset bytes belong at their offset. That includes an append while no other client can
	// change the file's size.
	AtOffset Placement = iota
	// InLeasedRange bytes belong at their offset, which a range lease covers.
	InLeasedRange
	// AtEnd bytes belong at the end of the file, wherever that is at the time of their commit. No
	// other client is known to append, so the offset is probably right.
	AtEnd
	// AtContendedEnd is AtEnd while other clients append too.
	AtContendedEnd
)

// Floats reports whether only the commit determines the offset.
func (p Placement) Floats() bool { return p == AtEnd || p == AtContendedEnd }

// Mode is a valid combination of a placement, and of whether the writer waits for the commit. A
// chunk takes only writes of its own mode.
type Mode uint8

// The modes. In an awaited mode, the write has not returned to its caller. It is therefore not
// older than any other client's change, and an absence cannot supersede it.
const (
	Buffered Mode = iota
	Awaited
	Ranged
	RangedAwaited
	Append
	AppendAwaited
	// Contended is always awaited, because its offset is likely to change. Reads and stat ignore it.
	Contended
)

var modes = [...]struct {
	placement Placement
	awaited   bool
}{
	Buffered:      {AtOffset, false},
	Awaited:       {AtOffset, true},
	Ranged:        {InLeasedRange, false},
	RangedAwaited: {InLeasedRange, true},
	Append:        {AtEnd, false},
	AppendAwaited: {AtEnd, true},
	Contended:     {AtContendedEnd, true},
}

// ModeOf returns the mode of a write.
func ModeOf(p Placement, awaited bool) Mode {
	for m, row := range modes {
		if row.placement == p && row.awaited == awaited {
			return Mode(m)
		}
	}
	return Contended
}

func (m Mode) floats() bool  { return modes[m].placement.Floats() }
func (m Mode) ranged() bool  { return modes[m].placement == InLeasedRange }
func (m Mode) awaited() bool { return modes[m].awaited }

// visible reports whether reads and stat see the bytes before their commit.
func (m Mode) visible() bool { return m != Contended }

// floating returns the mode in which the same write would belong at the end of the file.
func (m Mode) floating() Mode {
	if m.floats() {
		return m
	}
	return ModeOf(AtEnd, m.awaited())
}
