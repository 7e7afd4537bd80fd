package command

import (
	"fmt"
	"strconv"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/system"
)

const (
	splitsFlag = "initial-splits"
	factorFlag = "replication-factor"
)

// adoptLayout takes the split keys and placement settings from a backup, except those that the flags give.
func (f *restoreFlags) adoptLayout(c *config.Config, b backup.Summary, s Streams) {
	if l := b.Layout; l != nil {
		if !f.defaultPlacement {
			f.Plan.Placement = l.Placement
		}
		if !f.set.Changed(splitsFlag) {
			c.InitialSplits, f.Plan.AutoSplits = l.Splits, l.AutoSplits
		}
	}
	switch factor := &f.Plan.Placement.Factor; {
	case f.set.Changed(factorFlag):
		*factor = c.ReplicationFactor
	case *factor > len(c.InitialCluster):
		_, _ = fmt.Fprintf(s.Err, "warning: the backup's replication factor of %d exceeds the number of nodes, so every node holds every shard; "+
			"after adding nodes, set it again with latchkey placement\n", *factor)
		*factor = 0
	}
	if f.Plan.Placement.DropUnfitVoterCap() {
		_, _ = fmt.Fprintln(s.Err, "warning: the backup's cap on system voters does not suit the replication factor, so every node votes; "+
			"set it again with latchkey placement")
	}
}

// layout prints the shards and placement settings of a backup or of a restored cluster.
func (p *printer) layout(splits [][]byte, s backup.Placement) {
	factor, auto := "every node", "off"
	if s.Factor != 0 {
		factor = strconv.Itoa(s.Factor)
	}
	if s.Auto {
		auto = "on"
	}
	p.row("Shards:", len(splits)+1)
	if len(splits) > 0 {
		p.row("Split keys:", fmt.Sprintf("%q", splits))
	}
	p.row("Replication factor:", factor)
	if s.SystemVoters != 0 {
		p.row("System voters:", s.SystemVoters)
	}
	if s.PreferredLeaders != "" {
		p.row("Preferred leaders:", s.PreferredLeaders)
	}
	if s == (backup.Placement{Factor: s.Factor, SystemVoters: s.SystemVoters, PreferredLeaders: s.PreferredLeaders}) {
		return
	}
	d := system.PlacementRecord{DeadAfter: s.DeadAfter, Window: s.Window, SplitLoad: s.SplitLoad, SplitBytes: s.SplitBytes}.WithDefaults()
	p.row("Automatic sharding:", fmt.Sprintf("%s (split at %d writes/s or %s)", auto, d.SplitLoad, byteSize(d.SplitBytes)))
	p.row("Dead after:", time.Duration(d.DeadAfter)*time.Second)
	p.row("Window:", time.Duration(d.Window)*time.Second)
	if s.Paused {
		p.row("Placement:", "paused")
	}
}

// quota prints a quota of a backup, with the flags of quota set.
func (p *printer) quota(q quota.Quota) {
	flags := fmt.Sprintf("%q --bytes=%d --keys=%d --writes-per-second=%d --log-only=%t", q.Prefix, q.Bytes, q.Keys, q.Rate, q.LogOnly)
	if q.LongWaitMs != 0 {
		flags += " --long-wait=" + longWaitText(q.LongWaitMs)
	}
	p.row("Quota:", flags)
}
