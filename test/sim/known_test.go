package sim

import (
	"flag"
	"slices"
)

var strict = flag.Bool("sim.strict", false, "also check what knownDefects excuses")

// defect names a way in which the product breaks an invariant.
type defect string

const (
	readsFail                 defect = "a read fails with EIO, instead of waiting, while too many devices are down"
	damagedReplicaStays       defect = "a replica with damaged state is not rebuilt"
	newVoterCounts            defect = "a new cluster is healthy before all its voters are admitted"
	uncontestedSessionExpires defect = "a client that is cut off loses data that no other client needs"
	nameArrivesFirst          defect = "a renamed file reaches the other site before its data"
	clonesMultiply            defect = "replication and repair store shared bytes once for each clone"
)

func blocksProgress(fault string) defect { return defect(fault + " blocks progress") }
func goesUnreported(fault string) defect { return defect(fault + " goes unreported") }

// knownDefects are the only failures that the simulator excuses. A fix removes its entry.
var knownDefects = []defect{
	readsFail,
	damagedReplicaStays,
	newVoterCounts,
	uncontestedSessionExpires,
	nameArrivesFirst,
	clonesMultiply,
	blocksProgress("client misses a server"),
	goesUnreported("full metadata disk"),
}

func excused(d defect) bool { return !*strict && slices.Contains(knownDefects, d) }
