package node

import (
	"errors"
	"slices"
)

// stage is a part's position in the shutdown. The order is not the reverse of the start: a node closes its ports
// early, and stops the goroutines of all steps before it closes anything that they use.
type stage int

const (
	// stopAPI ends the calls of clients.
	stopAPI stage = iota
	// stopReporting stops the vitals and flushes the traces.
	stopReporting
	// stopJobs stops the scheduled backups and compactions.
	stopJobs
	// closePorts closes the probes, and the listeners that no server has taken.
	closePorts
	// stopObservers stops the event log and the admin service.
	stopObservers
	// stopBackground waits for the goroutines of env.life.
	stopBackground
	// closeMember closes the verifier and the member.
	closeMember
	// closeMesh closes the mesh, unless the member has.
	closeMesh
	// closeState closes the state store.
	closeState
	// closeDir records a removal, and unlocks the data directory.
	closeDir
)

// shutdown releases the parts that a start has built: stage by stage, and the newest first within a stage. Its zero
// value has no parts. It is not safe for concurrent use.
type shutdown struct {
	closers [closeDir + 1][]func() error
}

// add registers a part's release, which cannot fail.
func (s *shutdown) add(at stage, release func()) {
	s.addCloser(at, func() error {
		release()
		return nil
	})
}

// addCloser registers a part's release.
func (s *shutdown) addCloser(at stage, release func() error) {
	s.closers[at] = append(s.closers[at], release)
}

// run releases all remaining parts, even if some fail.
func (s *shutdown) run() error { return s.runThrough(closeDir) }

// runThrough releases the remaining parts of the stages up to and including last.
func (s *shutdown) runThrough(last stage) error {
	var errs []error
	for at := range last + 1 {
		for _, release := range slices.Backward(s.closers[at]) {
			errs = append(errs, release())
		}
		s.closers[at] = nil
	}
	return errors.Join(errs...)
}
