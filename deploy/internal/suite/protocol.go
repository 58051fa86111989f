package suite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// protocolSuite returns a suite in which the protocol client and the FUSE client take turns on one
// directory in parent. Each verifies what the other has left, and then changes it.
func protocolSuite(protocol, parent string) Func {
	return func(ctx context.Context, env Env) Result {
		return inSession(ctx, env, protocol, topology.FUSEClient, parent, func(s *session) {
			const changes = 3
			for round := 0; round <= changes; round++ {
				role, workload := topology.ProtocolClient, protocol
				if round%2 == 1 {
					role, workload = topology.FUSEClient, "fuse-view"
				}
				j := s.job
				j.Round, j.Change = round, round < changes
				if !s.run(ctx, role, workload, j) {
					return
				}
			}
		})
	}
}

// runSMB runs the suite unless the cluster has no SMB gateway. One that is down fails it.
func runSMB(ctx context.Context, env Env) Result {
	gateway := env.Topology.Gateway().Name
	host, err := env.Host(ctx, gateway)
	if err != nil {
		return failed(err)
	}
	services, err := host.Services(ctx)
	if err != nil {
		return failed(err)
	}
	if _, installed := services[topology.SMBService]; !installed {
		return notRun(`%s has no SMB gateway: "cfs-dev status" has the reason`, gateway)
	}
	return protocolSuite("smb", topology.ExportDir)(ctx, env)
}

// store is a suite's directory, as one protocol's client sees it.
type store interface {
	// create creates the directory.
	create(ctx context.Context) error
	// readAll returns the contents of every file, by name.
	readAll(ctx context.Context) (map[string][]byte, error)
	// write creates or replaces a file, and makes it visible to other clients.
	write(ctx context.Context, name string, data []byte) error
	rename(ctx context.Context, from, to string) error
	remove(ctx context.Context, name string) error
	close()
}

// lister is a store that reads one file at a time.
type lister interface {
	list(ctx context.Context) ([]string, error)
	read(ctx context.Context, name string) ([]byte, error)
}

// readEach implements store.readAll.
func readEach(ctx context.Context, l lister) (map[string][]byte, error) {
	names, err := l.list(ctx)
	if err != nil {
		return nil, err
	}
	contents := map[string][]byte{}
	for _, name := range names {
		if _, ok := contents[name]; ok {
			return nil, fmt.Errorf("%q is listed twice", name)
		}
		if contents[name], err = l.read(ctx, name); err != nil {
			return nil, fmt.Errorf("%q: %w", name, err)
		}
	}
	return contents, nil
}

// onStore returns a workload that plays one round on the store that open returns.
func onStore(open func(context.Context, *worker) (s store, protocol string, err error)) func(context.Context, *worker) error {
	return func(ctx context.Context, w *worker) error {
		s, protocol, err := open(ctx, w)
		if err != nil {
			return err
		}
		defer s.close()
		playRound(ctx, w, s, protocol)
		return nil
	}
}

// change is a write if data is set, a rename if to is set, and otherwise a removal.
type change struct {
	name, to string
	data     func() []byte
}

// changesOf returns the changes of a round. The sizes surround the limits of inline data, blocks,
// protocol requests and stripes.
func changesOf(round int, o Options) []change {
	var changes []change
	name := func(round int, kind any) string { return fmt.Sprintf("round %d naïve+%v.bin", round, kind) }
	write := func(name string, size int) {
		seed := o.Seed + uint64(round<<8+len(changes))
		changes = append(changes, change{name: name, data: func() []byte { return posixcheck.Content(seed, size) }})
	}
	for i, size := range pick(o, []int{0, 4097, 1<<20 + 1}, []int{0, 4097, 1<<20 + 1, 1, 4095, 16<<10 + 1, 4<<20 + 1, 48<<20 + 5}) {
		write(name(round, i), size)
	}
	if round > 0 {
		write(name(round-1, 2), 70_000)
		changes = append(changes, change{name: name(round-1, 1), to: name(round, "renamed")}, change{name: name(round-1, 0)})
	}
	return changes
}

// filesAfter returns the expected files after a number of rounds.
func filesAfter(rounds int, o Options) map[string]func() []byte {
	files := map[string]func() []byte{}
	for round := range rounds {
		for _, c := range changesOf(round, o) {
			if c.to != "" {
				files[c.to] = files[c.name]
			}
			if files[c.name] = c.data; c.data == nil {
				delete(files, c.name)
			}
		}
	}
	return files
}

func playRound(ctx context.Context, w *worker, s store, protocol string) {
	step := func(what string, err error) bool {
		return w.check(fmt.Sprintf("round %d: %s %s", w.Round+1, protocol, what), err)
	}
	var ok bool
	if w.Round == 0 {
		ok = step("creates the directory", s.create(ctx))
	} else {
		ok = step("reads the other client's changes", verify(ctx, s, filesAfter(w.Round, w.Options)))
	}
	if ok && w.Change && step("changes files", apply(ctx, s, changesOf(w.Round, w.Options))) {
		step("reads its own changes", verify(ctx, s, filesAfter(w.Round+1, w.Options)))
	}
}

func apply(ctx context.Context, s store, changes []change) (err error) {
	for _, c := range changes {
		switch {
		case c.data != nil:
			err = s.write(ctx, c.name, c.data())
		case c.to != "":
			err = s.rename(ctx, c.name, c.to)
		default:
			err = s.remove(ctx, c.name)
		}
		if err != nil {
			return fmt.Errorf("%q: %w", c.name, err)
		}
	}
	return nil
}

// verify checks that a store holds exactly the given files.
func verify(ctx context.Context, s store, files map[string]func() []byte) error {
	contents, err := s.readAll(ctx)
	if err != nil {
		return err
	}
	names := slices.Sorted(maps.Keys(contents))
	if want := slices.Sorted(maps.Keys(files)); !slices.Equal(names, want) {
		return fmt.Errorf("the directory lists %q, want %q", names, want)
	}
	for _, name := range names {
		if got, want := contents[name], files[name](); !bytes.Equal(got, want) {
			return fmt.Errorf("%q has wrong data at byte %d (read %d bytes, want %d)", name, posixcheck.FirstDifference(got, want), len(got), len(want))
		}
	}
	return nil
}

// credential returns a value from the protocol client's credentials.
func credential(name string) (string, error) {
	data, err := os.ReadFile(topology.CredentialsFile)
	if err != nil {
		return "", fmt.Errorf(`read the credentials: %w: see "cfs-dev status"`, err)
	}
	for line := range strings.Lines(string(data)) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(line), name+"="); ok {
			return value, nil
		}
	}
	return "", errors.New(topology.CredentialsFile + " has no " + name)
}
