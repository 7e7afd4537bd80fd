package sim

import (
	"context"
	"testing"
	"time"

	raftpb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// askOracle has a node ask for a revision. It takes node 5 for the oracle.
func (c *cluster) askOracle(from *process) error {
	ctx, cancel := context.WithTimeout(c.ctx, 200*time.Millisecond)
	defer cancel()
	_, err := from.cluster.Ask(ctx, 1, raft.Leading{})
	return err
}

// isolateSystem loses the system shard's Raft messages between two groups of nodes. Calls still pass.
func (c *cluster) isolateSystem(inside func(node uint64) bool) {
	c.net.setDecide(func(l link, system bool, _ *raftpb.Message) fate {
		return fate{lose: system && inside(l.from) != inside(l.to)}
	})
}

func TestWitnessesSpareTheOracleItsConfirmation(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		gate.put(c.tb, "a/x", "1")
		c.isolateSystem(func(node uint64) bool { return node == 5 })
		if err := c.askOracle(gate); err != nil {
			c.tb.Errorf("the oracle needed Raft messages: %v", err)
		}
	})
}

// The oracle and the node that asks have not heard of the election that has deposed it.
func TestWitnessExposesADeposedOracle(t *testing.T) {
	t.Run("higher term", func(t *testing.T) { askDeposedOracle(t, false) })
	t.Run("no response", func(t *testing.T) { askDeposedOracle(t, true) })
}

func askDeposedOracle(t *testing.T, refuseWitnesses bool) {
	t.Helper()
	gateway(t, func(c *cluster, gate *process) {
		gate.put(c.tb, "a/x", "1")
		c.isolateSystem(func(node uint64) bool { return node == 5 || node == 1 })
		c.eventually("another node is elected", func() bool {
			for _, node := range []uint64{2, 3, 4, 6} {
				c.at(node).cluster.Replica().Campaign(c.at(5).cluster.Replica().ReplicaID())
				if time.Sleep(20 * time.Millisecond); c.leads(1) != nil && c.leads(1).node.id != 5 {
					return true
				}
			}
			return false
		})
		if !c.at(5).cluster.IsOracle() {
			c.unshown("the old oracle has stepped down")
		}
		c.setInterfere(func(k call) interference { return interference{refuse: refuseWitnesses && k.name == "Witness"} })
		if err := c.askOracle(gate); err == nil {
			c.tb.Error("the deposed oracle has allocated a revision")
		}
	})
}

func TestSilentWitnessesAreSkipped(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		c.setInterfere(func(k call) interference {
			if k.name == "Witness" {
				return interference{before: time.Hour}
			}
			return interference{}
		})
		began := time.Now()
		for range 20 {
			gate.put(c.tb, "a/x", "1")
		}
		if took := time.Since(began); took > time.Second {
			c.tb.Errorf("20 puts took %v", took)
		}
	})
}
