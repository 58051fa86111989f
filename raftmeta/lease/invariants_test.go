package lease

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/invariants"
)

func TestInvariantsDetectCorruption(t *testing.T) {
	key := Key{Kind: Attr, Ino: 7}
	for want, corrupt := range map[string]func(*Table, *Change){
		"(1)": func(tab *Table, c *Change) { tab.done(c.recalls[0]); c.Leave() },
		"(2)": func(tab *Table, _ *Change) { tab.addHold(tab.sessions[1], tab.keys[key]) },
		"(3)": func(tab *Table, _ *Change) { clear(tab.sessions[1].leases) },
		"(4)": func(tab *Table, _ *Change) { tab.entry(Key{Kind: List, Ino: 8}) },
		"(5)": func(tab *Table, _ *Change) { tab.asked = nil },
		"(6)": func(tab *Table, _ *Change) { tab.broad = nil },
		"(7)": func(tab *Table, _ *Change) { tab.sessions[1].leaseAges = ageList{} },
		"(8)": func(tab *Table, _ *Change) { tab.keys[key].holders[0].shedID = shedIDBit },
	} {
		t.Run(want, func(t *testing.T) {
			if !invariants.Enabled {
				t.Skip("needs the build tag invariants")
			}
			// Session 2 changes a key that is leased to session 1.
			tab := NewTable(Config{Term: 1, LeaseTime: time.Second, MaxKeys: 4, MaxAll: 4})
			tab.AddSession(1, true)
			tab.AddSession(2, false)
			epoch, _ := tab.Beat(1, tab.sessions[1].epoch, nil, 0, 0, 0)
			tab.Register(&Grant{}, 1, epoch, 0, key)
			var c Change
			tab.Begin(&c, 2, false, []Key{key}, 0)
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("panic = %s, want invariant %s", got, want)
				}
			}()
			corrupt(tab, &c)
			tab.Tick(0)
		})
	}
}
