package startup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/repair"
)

const (
	// A marked node asks for its repair for repairElections, and at least minRepairWait, before it tries its data.
	repairElections = 15
	minRepairWait   = 10 * time.Second
	// markTimeout bounds how long a bad disk can delay the end of the process.
	markTimeout = 5 * time.Second
)

var (
	// ErrRepairAlone is returned by CheckRepairable for a node without peers.
	ErrRepairAlone = errors.New("--initial-cluster lists no other node")
	// ErrRepairedLate stops a node whose repair was admitted after it had started with its damaged data.
	ErrRepairedLate = fmt.Errorf("%w as its own replacement; start it again", errAdmitted)

	errRepairLimit = fmt.Errorf("it has been repaired %d times in 24 hours; replace the disk", datadir.MaxRepairs)
	errMarkTimeout = errors.New("the disk does not respond")
)

// MarkDamaged marks the directory for a repair if the node has --auto-repair. It reports whether it did.
func (s *Startup) MarkDamaged(cause error) bool {
	if s.repairs == nil {
		return false
	}
	marked, err := make(chan error, 1), errMarkTimeout
	go func() { marked <- s.repairs.Mark(cause.Error()) }()
	select {
	case err = <-marked:
	case <-time.After(markTimeout):
	}
	if err != nil {
		s.c.Log.Error("cannot repair this node", slog.String("reason", err.Error()))
	}
	return err == nil
}

// CheckRepairable checks the conditions of a repair that depend on this node alone.
func (s *Startup) CheckRepairable() error {
	disk, _ := s.c.FS.GetDiskUsage(s.c.Flags.DataDir) // an unknown size is 0
	// The damaged data stays until the new replicas are complete, and a snapshot is on the disk twice while it loads.
	switch needed := 2*s.repairs.StateBytes() + diskspace.Reserve(disk.TotalBytes, s.repairs.StateBytes()); {
	case len(identity.ListedPeers(s.c.Flags)) == 0:
		return ErrRepairAlone
	case s.repairs.Recent() >= datadir.MaxRepairs:
		return errRepairLimit
	case disk.TotalBytes > 0 && disk.AvailBytes < needed:
		return fmt.Errorf("a new copy of its data needs %d MiB of free disk space; add space, or replace the node", diskspace.MiB(needed))
	}
	return nil
}

// MayRepair is CheckRepairable that logs a failure.
func (s *Startup) MayRepair() bool {
	err := s.CheckRepairable()
	if err != nil {
		s.c.Log.Error("cannot repair this node", slog.String("reason", err.Error()))
	}
	return err == nil
}

// awaitRepair asks for a marked node's repair for a while. It returns the request if no member has responded in time.
func (s *Startup) awaitRepair(ctx context.Context, p Ports) (unanswered *repair.Request, err error) {
	if decide(s.c.Flags, directory{damaged: s.repairs.Damage() != nil}) != modeRepair {
		return nil, nil
	}
	if !s.MayRepair() {
		return nil, nil
	}
	s.c.Log.Warn("this node's data is damaged; asking the cluster for a repair, which needs no manual steps", slog.String("damage", s.repairs.Damage().Reason))
	secure, err := p.Open()
	if err != nil {
		return nil, err
	}
	waiting, cancel := context.WithTimeout(ctx, max(repairElections*s.c.Flags.ElectionTimeout, minRepairWait))
	defer cancel()
	request := s.newRepairRequest(secure)
	if err := request.Run(waiting); !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	s.c.Log.Warn("no member has admitted the repair; starting with the existing data")
	return request, nil
}

// watchLateRepair stops the node if an unanswered request for its repair turns out to be admitted.
func (s *Startup) watchLateRepair(request *repair.Request) {
	s.c.Life.Go(func(ctx context.Context) {
		err := request.Inquire(ctx)
		if ctx.Err() == nil {
			s.c.Fail(cmp.Or(err, ErrRepairedLate))
		}
	})
}

func (s *Startup) newRepairRequest(secure ports.PeerTLS) *repair.Request {
	c, common := s.c.Flags, s.newJoiner("", secure)
	return &repair.Request{
		Repairs: s.repairs, Name: c.Name, Peers: identity.ListedPeers(c), Log: s.c.Log,
		Join: func(ctx context.Context, to datadir.Member, dataDirID string, r *peer.Repair) (datadir.Identity, error) {
			ask := *common
			ask.Request.DataDirID, ask.Request.Repair = dataDirID, r
			id, err := s.askToJoin(ctx, &ask, to)
			id.LogShards = cmp.Or(uint64(c.LogShards), id.LogShards)
			return id, err
		},
	}
}

// Repairs returns the directory's record of repairs, or nil without --auto-repair.
func (s *Startup) Repairs() *datadir.Repairs { return s.repairs }
