// Package repair has the rules by which a damaged node replaces its member. See docs/design/repair.md.
//
// This package is not a public API.
package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/time/rate"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// askPause lies between two join requests to a peer, and logInterval between two records of its rejections.
	askPause    = time.Second
	logInterval = time.Minute
)

var (
	errPaused       = errors.New("placement is paused; resume it")
	errAlarm        = errors.New("a CORRUPT alarm is raised, so any replica may have the only correct data")
	errUnknownOwner = errors.New("it cannot be shown to be a copy of this cluster's data; delete it if you do not need it")
	errNotRemoved   = errors.New("its member has not been removed yet")
)

// Request asks for the replacement of a marked directory's member.
type Request struct {
	Repairs *datadir.Repairs
	Name    string
	Peers   []datadir.Member
	// Join sends one join request. It is called concurrently for different peers.
	Join func(ctx context.Context, to datadir.Member, dataDirID string, r *peer.Repair) (datadir.Identity, error)
	Log  *slog.Logger
}

// Run asks all peers until one admits the node or ctx ends. It stores the admission.
func (r *Request) Run(ctx context.Context) error { return r.run(ctx, peer.Repair{Name: r.Name}) }

// Inquire is Run for a node that serves. It only learns of the admission of an earlier request.
func (r *Request) Inquire(ctx context.Context) error { return r.run(ctx, peer.Repair{}) }

func (r *Request) run(ctx context.Context, request peer.Repair) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	damage, admitted := *r.Repairs.Damage(), make(chan datadir.Identity, len(r.Peers))
	request.Cluster = damage.Owner.Cluster
	for _, p := range r.Peers {
		asking.Go(func() { r.ask(ctx, p, damage.Successor, request, admitted) })
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case id := <-admitted:
		if err := r.Repairs.Admit(id); err != nil {
			return err
		}
		r.Log.Warn("setting the damaged data aside and joining as a new member; check the disk", slog.String("damage", damage.Reason),
			slog.String("directory", r.Repairs.PathOf(damage)), slog.String("member_id", fmt.Sprintf("%x", id.NodeID)))
		return nil
	}
}

func (r *Request) ask(ctx context.Context, p datadir.Member, dataDirID string, request peer.Repair, admitted chan<- datadir.Identity) {
	var sometimes *rate.Sometimes
	for last := ""; ctx.Err() == nil; timing.Sleep(ctx, askPause) {
		id, err := r.Join(ctx, p, dataDirID, &request)
		if err == nil {
			admitted <- id
			return
		}
		if sometimes == nil || err.Error() != last {
			last, sometimes = err.Error(), &rate.Sometimes{Interval: logInterval}
		}
		if ctx.Err() == nil && !request.IsInquiry() {
			sometimes.Do(func() {
				r.Log.Warn("waiting for a member to admit this node's repair", slog.String("asked", p.Name), slog.String("error", last))
			})
		}
	}
}

// CheckCluster checks that a cluster can give a member's replacement sound copies of its shards.
func CheckCluster(state *system.State) error {
	if state.Placement.Factor != 0 && state.Placement.Paused {
		return errPaused
	}
	return CheckAlarms(state)
}

// CheckAlarms fails under a CORRUPT alarm, during which nothing automatic may give up a replica.
func CheckAlarms(state *system.State) error {
	for _, a := range state.Alarms {
		if a.Type == pb.AlarmType_CORRUPT {
			return errAlarm
		}
	}
	return nil
}

// CheckSurplus checks that data that was set aside cannot be the last copy of a write. A stale state only delays its success.
func CheckSurplus(state *system.State, owner datadir.Owner) error {
	switch {
	case owner.Cluster == 0 || owner.Cluster != state.Cluster.ID: // the IDs of initial members repeat in a recreated cluster
		return errUnknownOwner
	case state.Removed[owner.Member].ID == 0:
		return errNotRemoved
	}
	return CheckAlarms(state)
}
