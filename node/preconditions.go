package node

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/keyring"
	"github.com/latchkey-db/latchkey/node/metrics"
	"github.com/latchkey-db/latchkey/node/precondition"
	"github.com/latchkey-db/latchkey/node/startup"
	"github.com/latchkey-db/latchkey/placement/vitals"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// The intervals at which a node tests the preconditions of recovery. A shorter --backup-interval replaces the last.
	membersInterval     = 2 * time.Second
	repairInterval      = 30 * time.Second
	destinationInterval = 5 * time.Minute
	// minRepairMembers is the smallest cluster that has a quorum without the damaged node.
	minRepairMembers = 3
)

// watchPreconditions tests the preconditions of each kind of recovery that the flags enable, until the node closes.
func (e *env) watchPreconditions(l *local, r routed) {
	c := e.flags
	e.metrics.Registry.MustRegister(&e.preconditions)
	e.measureSettings(r.cluster)
	e.preconditions.Set(e.log, vitals.Token, checkToken(c, l.secrets.keyring, len(r.cluster.State().Nodes)))
	if l.secrets.exposure() != nil {
		e.watchPrecondition(membersInterval, func(ctx context.Context) precondition.Results {
			return precondition.Results{vitals.PublicToken: l.secrets.checkExposure(ctx, c, r.router)}
		})
	}
	if e.auto() {
		list := precondition.NewList(identity.FirstNodes(c), r.cluster.State(), c.Backup.AutoRestore)
		e.watchPrecondition(membersInterval, func(context.Context) precondition.Results {
			state := r.cluster.State()
			return precondition.Results{vitals.PeerList: list.Check(state), vitals.Admission: precondition.CheckAdmission(state, r.cluster.MemberID())}
		})
	}
	if e.startup.Repairs() != nil {
		e.watchPrecondition(repairInterval, func(context.Context) precondition.Results {
			return precondition.Results{vitals.Repair: e.probeRepair(r.cluster.State())}
		})
	}
	if l.destination != nil {
		d := precondition.Destination{
			Store: l.destination, Cluster: r.cluster.ClusterID(), Interval: c.Backup.Interval, AutoRestore: c.Backup.AutoRestore, Started: time.Now(),
		}
		e.watchPrecondition(min(c.Backup.Interval, destinationInterval), d.Probe)
	}
}

// watchPrecondition runs a probe at an interval until the node closes.
func (e *env) watchPrecondition(interval time.Duration, probe func(context.Context) precondition.Results) {
	e.life.Go(func(ctx context.Context) { e.preconditions.Watch(ctx, e.log, interval, probe) })
}

// checkToken checks that the members would accept a join request with the configured token.
func checkToken(c *config.Config, ring *keyring.Ring, members int) error {
	// A sole member has nothing to rejoin, and a node that an operator adds needs no token.
	if c.ClusterState != config.AutoCluster && !c.ChangeClusterToken && (members == 1 || config.PublicToken(c.ClusterToken)) {
		return nil
	}
	return ring.Mismatch()
}

// probeRepair checks the lasting conditions of a repair. precondition.List covers the peer list.
func (e *env) probeRepair(state *system.State) error {
	if len(state.Nodes) < minRepairMembers {
		return nil
	}
	if state.Placement.Factor != 0 && state.Placement.Paused {
		return errors.New("placement is paused")
	}
	if err := e.startup.CheckRepairable(); !errors.Is(err, startup.ErrRepairAlone) {
		return err
	}
	return nil
}

// measureSettings exports the settings on which all nodes must agree.
func (e *env) measureSettings(cluster *system.Cluster) {
	c := e.flags
	export := func(setting string, value func() float64) {
		e.metrics.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: string(vitals.RecoverySetting), Help: "A setting that recovery requires to be equal on all nodes.", ConstLabels: prometheus.Labels{"setting": setting},
		}, value))
	}
	for setting, on := range map[string]bool{vitals.AutoJoin: e.auto(), vitals.Backups: c.Backup.To != nil, vitals.AutoRestore: c.Backup.AutoRestore} {
		export(setting, func() float64 { return metrics.OneIf(on) })
	}
	if c.Backup.AutoRestore {
		listed := identity.FirstNodes(c)
		export(vitals.Spelling, func() float64 { return float64(precondition.Spelling(c.ClusterToken, listed, cluster.State())) })
	}
}

// reportVitals is member.Config.Vitals.
func (e *env) reportVitals(ctx context.Context) vitals.Report {
	r := e.vitals.Report(ctx)
	r.Unmet = e.preconditions.Unmet()
	r.LongWaits = e.metrics.Waits.Longest()
	r.Version = config.Version
	return r
}
