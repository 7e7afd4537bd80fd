package faults

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults/syncfs"
)

// CutPower kills a node that runs on one of Disks, and discards whatever it has not synced.
func (n *Node) CutPower() error {
	k := n.disk
	if err := n.Kill(); err != nil {
		return err
	}
	if err := shutDownExt4(k.mount); err != nil {
		return err
	}
	if k.sync != nil {
		if err := patiently(k.sync.Unmount); err != nil {
			return err
		}
	}
	if err := patiently(func() error { return command("umount", k.mount) }); err != nil {
		return err
	}
	err := command("mount", "-o", "loop,noatime", k.image, k.mount)
	k.mounted = err == nil
	if k.mounted && k.sync != nil {
		k.sync, err = syncfs.Mount(filepath.Join(k.mount, "data"), k.data)
	}
	return err
}

// CrashRepeatedly starts a node several times, unless it runs, and ends each run at a random
// moment of its startup, by a kill or a power cut. The last two are a kill and then a power cut.
func (n *Node) CrashRepeatedly(rnd *rand.Rand) error {
	for left := 2 + rnd.IntN(4); left > 0; left-- {
		if err := n.Launch(); err != nil {
			return err
		}
		if ended, how := n.Ended(between(rnd, 0, 100*time.Millisecond<<rnd.IntN(5))); ended {
			return fmt.Errorf("%s does not start after a crash: %w\n%s", n.Name, how, n.Log())
		}
		crash := n.Kill
		if left == 1 || left > 2 && rnd.IntN(2) == 0 {
			crash = n.CutPower
		}
		if err := crash(); err != nil {
			return err
		}
	}
	return nil
}

// cutAllPower cuts the power of all voters and learners at once; end starts them again.
func (c *Cluster) cutAllPower() (end func() error, err error) {
	members := &Cluster{Nodes: slices.Concat(c.Nodes, c.Learners)}
	end, err = members.killAll()
	for _, n := range members.Nodes {
		err = errors.Join(err, n.CutPower())
	}
	return end, err
}
