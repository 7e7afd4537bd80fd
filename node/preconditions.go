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
func (n *Node) watchPreconditions(o *Options) {
	c := o.Config
	watch := func(interval time.Duration, probe func(context.Context) precondition.Results) {
		n.life.Go(func(ctx context.Context) { n.preconditions.Watch(ctx, n.log, interval, probe) })
	}
	n.metrics.Registry.MustRegister(&n.preconditions)
	n.measureSettings(c)
	n.preconditions.Set(n.log, vitals.Token, checkToken(c, n.keyring, len(n.cluster.State().Nodes)))
	if n.exposure() != nil {
		watch(membersInterval, func(ctx context.Context) precondition.Results {
			return precondition.Results{vitals.PublicToken: n.checkExposure(ctx, c)}
		})
	}
	if n.auto {
		list := precondition.NewList(identity.FirstNodes(c), n.cluster.State(), c.Backup.AutoRestore)
		watch(membersInterval, func(context.Context) precondition.Results {
			state := n.cluster.State()
			return precondition.Results{vitals.PeerList: list.Check(state), vitals.Admission: precondition.CheckAdmission(state, n.cluster.MemberID())}
		})
	}
	if n.startup.Repairs() != nil {
		watch(repairInterval, func(context.Context) precondition.Results {
			return precondition.Results{vitals.Repair: n.probeRepair()}
		})
	}
	if n.backups.store != nil {
		d := precondition.Destination{
			Store: n.backups.store, Cluster: n.cluster.ClusterID(), Interval: c.Backup.Interval, AutoRestore: c.Backup.AutoRestore, Started: time.Now(),
		}
		watch(min(c.Backup.Interval, destinationInterval), d.Probe)
	}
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
func (n *Node) probeRepair() error {
	state := n.cluster.State()
	if len(state.Nodes) < minRepairMembers {
		return nil
	}
	if state.Placement.Factor != 0 && state.Placement.Paused {
		return errors.New("placement is paused")
	}
	if err := n.startup.CheckRepairable(); !errors.Is(err, startup.ErrRepairAlone) {
		return err
	}
	return nil
}

// measureSettings exports the settings on which all nodes must agree.
func (n *Node) measureSettings(c *config.Config) {
	export := func(setting string, value func() float64) {
		n.metrics.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: string(vitals.RecoverySetting), Help: "A setting that recovery requires to be equal on all nodes.", ConstLabels: prometheus.Labels{"setting": setting},
		}, value))
	}
	for setting, on := range map[string]bool{vitals.AutoJoin: n.auto, vitals.Backups: c.Backup.To != nil, vitals.AutoRestore: c.Backup.AutoRestore} {
		export(setting, func() float64 { return metrics.OneIf(on) })
	}
	if c.Backup.AutoRestore {
		listed := identity.FirstNodes(c)
		export(vitals.Spelling, func() float64 { return float64(precondition.Spelling(c.ClusterToken, listed, n.cluster.State())) })
	}
}

// reportVitals is member.Config.Vitals.
func (n *Node) reportVitals(ctx context.Context) vitals.Report {
	r := n.vitals.Report(ctx)
	r.Unmet = n.preconditions.Unmet()
	r.Version = config.Version
	return r
}
