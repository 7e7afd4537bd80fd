package node

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/mvcc"
)

// lockHistory acquires and releases 2,048 locks in a store with a node's Pebble options.
type lockHistory struct {
	b     *testing.B
	db    *pebble.DB
	store *mvcc.Store
	// ownLease gives each acquisition a new key.
	ownLease bool
	held     [2048][]byte
	random   *rand.Rand
}

func (h *lockHistory) must(err error) {
	if err != nil {
		h.b.Fatal(err)
	}
}

func (h *lockHistory) apply(commands func(*mvcc.Writer)) {
	batch := h.db.NewBatch()
	defer batch.Close()
	w := h.store.NewWriter(batch, nil)
	commands(w)
	h.must(w.Finish())
	h.must(batch.Commit(pebble.NoSync))
	w.Publish()
}

// toggle acquires or releases a random lock.
func (h *lockHistory) toggle(w *mvcc.Writer) (err error) {
	i := h.random.IntN(len(h.held))
	if key := h.held[i]; key != nil {
		h.held[i] = nil
		_, err = w.DeleteRange(&pb.DeleteRangeRequest{Key: key}, mvcc.Opts{})
		return err
	}
	lease := uint64(i)
	if h.ownLease {
		lease = h.random.Uint64()
	}
	h.held[i] = fmt.Appendf(nil, "locks/bench-%d/%016x", i, lease)
	value := fmt.Appendf(nil, `{"client_id":"benchmark-worker-%04d","request_id":"%016x","mode":"exclusive","holds":1,"since_ms":%019d}`,
		i, h.random.Uint64(), w.Rev())
	_, err = w.Put(&pb.PutRequest{Key: h.held[i], Value: value}, mvcc.Opts{})
	return err
}

func (h *lockHistory) write(changes int64) {
	for end := h.store.Rev() + changes; h.store.Rev() < end; {
		h.apply(func(w *mvcc.Writer) {
			for range 256 {
				h.must(h.toggle(w))
			}
		})
		// A node's other work leaves Pebble the time to keep up.
		for h.store.Rev()%4096 == 1 && h.db.Metrics().Compact.NumInProgress > 0 {
			time.Sleep(10 * time.Millisecond)
		}
	}
}

func (h *lockHistory) compact(rev int64) {
	h.apply(func(w *mvcc.Writer) { h.must(w.Compact(rev)) })
	for !h.store.PhysicalCompactionDone(rev) {
		_, err := h.store.CompactPhysically(32768)
		h.must(err)
	}
}

// cpu returns the process's CPU time during work, in microseconds.
func (h *lockHistory) cpu(work func()) float64 {
	var before, after syscall.Rusage
	h.must(syscall.Getrusage(syscall.RUSAGE_SELF, &before))
	work()
	h.must(syscall.Getrusage(syscall.RUSAGE_SELF, &after))
	return float64(after.Utime.Nano()+after.Stime.Nano()-before.Utime.Nano()-before.Stime.Nano()) / 1000
}

// BenchmarkLockHistory reports the CPU time per change, including Pebble's background work. The history first grows to b.N
// changes ("grow"). Compactions then keep it at that size ("steady", which includes "sweep"). Use -benchtime 2000000x or more.
func BenchmarkLockHistory(b *testing.B) {
	const rounds, perRound = 3, 1 << 19
	for _, name := range []string{"session", "own-lease"} {
		b.Run(name, func(b *testing.B) {
			options := stateOptions(vfs.Default, pebbleLogger{log: slog.New(slog.DiscardHandler)}, 0)
			h := &lockHistory{b: b, ownLease: name == "own-lease", random: rand.New(rand.NewPCG(1, 2))}
			var err error
			h.db, err = pebble.Open(b.TempDir(), options)
			h.must(err)
			defer h.db.Close()
			h.store, err = mvcc.Open(h.db, []byte("r0000000100000001"))
			h.must(err)
			b.ReportMetric(h.cpu(func() { h.write(int64(b.N)) })/float64(b.N), "grow-us/change")
			var compactPhysically, write float64
			changes := int64(min(b.N, perRound))
			for round := range int64(rounds) {
				compactPhysically += h.cpu(func() { h.compact((round + 1) * changes) })
				write += h.cpu(func() { h.write(changes) })
			}
			b.ReportMetric(compactPhysically/float64(rounds*changes), "sweep-us/change")
			b.ReportMetric((compactPhysically+write)/float64(rounds*changes), "steady-us/change")
			b.ReportMetric(float64(h.db.Metrics().DiskSpaceUsage()>>20), "disk-MiB")
		})
	}
}
