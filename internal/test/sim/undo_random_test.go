//go:build integration

package sim

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/cmd/command/undo"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

const undoKeys = 1200

// undoRun undoes a mistake in all shards under faults. Key i was deleted, overwritten or created by mistake, by i%3.
type undoRun struct {
	*workload

	rnd *rand.Rand
	// want has each key's final value, or "" if it must be absent. A key has one writer at a time.
	want [undoKeys]string
}

func undoKey(i int) []byte { return fmt.Appendf(nil, "%c/%04d", 'a'+i*4/undoKeys, i) }

// insist repeats a call at random nodes until it succeeds.
func (u *undoRun) insist(rnd *rand.Rand, call func(*process) error) {
	var err error
	for range 200 {
		if p := u.c.any(rnd); p != nil && p.enter() {
			err = call(p)
			if p.leave(); err == nil {
				return
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	u.tb.Errorf("no attempt succeeded: %v", err)
}

// set writes a value to the keys that pass the filter. The empty value deletes them.
func (u *undoRun) set(rnd *rand.Rand, filter func(int) bool, value string, lease int64) (rev int64) {
	txn := &pb.TxnRequest{}
	for i := range undoKeys {
		if filter(i) && value == "" {
			txn.Success = append(txn.Success, wrapDelete(&pb.DeleteRangeRequest{Key: undoKey(i)}))
		} else if filter(i) {
			txn.Success = append(txn.Success, wrapPut(&pb.PutRequest{Key: undoKey(i), Value: []byte(value), Lease: lease}))
		}
	}
	u.insist(rnd, func(p *process) error {
		resp, err := direct.To(p.router).Txn(p.ctx, txn)
		rev = resp.GetHeader().GetRevision()
		return err
	})
	return rev
}

func (u *undoRun) command(run func(*process, *undo.Store) error) {
	u.insist(u.rnd, func(p *process) error {
		conn, stop := p.serveAPI()
		defer stop()
		return run(p, undo.NewStore(conn, time.Second, func(string) {}))
	})
}

// mistake fills and damages the keys, and returns the revision in between.
func (u *undoRun) mistake(lease int64) int64 {
	u.set(u.rnd, func(i int) bool { return i%3 != 2 }, "old", 0)
	rev := u.set(u.rnd, func(i int) bool { return i%30 == 0 }, "old lock", lease)
	u.set(u.rnd, func(i int) bool { return i%3 == 0 }, "", 0)
	u.set(u.rnd, func(i int) bool { return i%3 != 0 }, "mistake", 0)
	u.set(u.rnd, func(i int) bool { return i%30 == 1 || i%30 == 2 }, "new lock", lease)
	for i := range undoKeys {
		if u.want[i] = []string{"old", "old", ""}[i%3]; i%30 < 3 {
			u.want[i] = []string{"", "new lock", "new lock"}[i%30]
		}
	}
	return rev
}

func TestRandomUndoKeepsConcurrentWrites(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 40)) {
		untilShown(t, options{seed: first + round, splits: fourShards, snapshotEntries: 400, hides: hideOnOne}, func(c *cluster) {
			u := &undoRun{workload: newWorkload(c.tb, c), rnd: rand.New(rand.NewPCG(c.options.seed, 13_000))}
			var lease int64
			u.insist(u.rnd, func(p *process) error {
				resp, err := p.router.LeaseGrant(p.ctx, &pb.LeaseGrantRequest{TTL: 3600})
				lease = resp.GetID()
				return err
			})
			rev := u.mistake(lease)
			var plan bytes.Buffer
			u.command(func(p *process, s *undo.Store) error {
				plan.Reset()
				return s.Plan(p.ctx, &plan, undo.Request{Source: s.At(p.ctx, nil, rev), Overwrite: true}, func(undo.Change) error { return nil })
			})
			for _, value := range []string{"brief", ""} {
				u.set(u.rnd, func(i int) bool { return i%30 == 3 }, value, 0)
			}
			for i := 3; i < undoKeys; i += 30 {
				u.want[i] = ""
			}

			c.net.setFaults(faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 20, loseAnswer: 50})
			chaos{transfers: 300 * time.Millisecond, campaigns: 2 * time.Second, cuts: 3 * time.Second, deaths: 4 * time.Second}.wreak(u.workload)
			var writers sync.WaitGroup
			if p := c.any(u.rnd); p != nil && p.enter() {
				writers.Go(func() {
					defer p.leave()
					_, _ = p.splitting("c/0750").wait() // the faults may abort it
				})
			}
			raced := 0
			u.command(func(p *process, s *undo.Store) error {
				return s.Apply(p.ctx, bytes.NewReader(plan.Bytes()), false, func(change undo.Change, _ undo.Outcome) {
					// Some reports start a writer of a nearby key. A conflict is reported between a batch's check and its commit.
					var i int
					fmt.Sscanf(string(change.Key[2:]), "%d", &i)
					if i += 1 + u.rnd.IntN(20); i < undoKeys && u.rnd.IntN(6) == 0 && u.want[i] != "concurrent" {
						u.want[i] = "concurrent"
						raced++
						rnd := rand.New(rand.NewPCG(c.options.seed, uint64(i)))
						writers.Go(func() { u.set(rnd, func(j int) bool { return j == i }, "concurrent", lease*int64(i%2)) })
						time.Sleep(time.Duration(u.rnd.IntN(80)) * time.Millisecond)
					}
				})
			})
			writers.Wait()
			u.end()
			u.wg.Wait()
			u.calm()
			got := make(map[string]string)
			u.command(func(p *process, s *undo.Store) error {
				return s.At(p.ctx, nil, 0)(func(kv *mvccpb.KeyValue) error {
					got[string(kv.Key)] = string(kv.Value)
					return nil
				})
			})
			for i, want := range u.want {
				if value := got[string(undoKey(i))]; value != want {
					c.tb.Errorf("%s is %q, want %q", undoKey(i), value, want)
				}
			}
			if raced < 50 {
				c.unshown("only %d writes raced with the undo", raced)
			}
		})
	}
}
