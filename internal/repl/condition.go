package repl

// Condition is the set of reasons why a site's tree is not an ordinary replica. The applier clears
// them when it has caught up. They need cfs.LevelSharing.
type Condition uint8

// The conditions. The numbers are stable.
const (
	// Rewound marks a site that was taken back in time. It refuses changes by its clients.
	Rewound Condition = 1 << iota
	// Mirroring marks a rewound site that takes the peer's state in place of its own, and sends
	// nothing. The applier clears it at once if the site has changes that the peer has not seen.
	Mirroring
	// Discarding keeps a site mirroring although it has such changes.
	Discarding
	// Incomplete marks a site that may have deleted files whose replacements have not arrived, and has
	// no snapshot of them.
	Incomplete

	// AllConditions is the set of all conditions.
	AllConditions = Rewound | Mirroring | Discarding | Incomplete
)

// Has reports whether c includes any of the given conditions.
func (c Condition) Has(any Condition) bool { return c&any != 0 }

// Transition changes the condition of a site. Setting Discarding also drops its outbox.
type Transition struct{ Set, Clear Condition }

func (x *Transition) code(c *Codec) {
	Uint(c, &x.Set)
	Uint(c, &x.Clear)
	c.bad = c.bad || (x.Set|x.Clear)&^AllConditions != 0
}
