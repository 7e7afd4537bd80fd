package schedule

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

var errInjected = errors.New("injected")

// memory is a store. fault runs before each operation, and after a put as "stored". mangle changes a download.
type memory struct {
	mu     sync.Mutex
	files  map[string][]byte
	fault  func(ctx context.Context, op, name string) error
	mangle func([]byte) []byte
	// revision is that of the last backup.
	revision atomic.Int64
}

func noFault(context.Context, string, string) error { return nil }

func newMemory() *memory {
	return &memory{files: make(map[string][]byte), fault: noFault, mangle: bytes.Clone}
}

func (m *memory) do(ctx context.Context, op, name string, change func()) error {
	if err := m.fault(ctx, op, name); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
	return nil
}

func (m *memory) List(ctx context.Context, _ string) (names []string, err error) {
	err = m.do(ctx, "list", "", func() { names = slices.Collect(maps.Keys(m.files)) })
	return names, err
}

func (m *memory) Put(ctx context.Context, name string, r io.Reader, _ int64) error {
	if err := m.fault(ctx, "open", name); err != nil {
		return err
	}
	b, err := io.ReadAll(r)
	return errors.Join(err, m.do(ctx, "put", name, func() { m.files[name] = b }), m.fault(ctx, "stored", name))
}

func (m *memory) Get(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	var b []byte
	if err := m.do(ctx, "get", name, func() { b = m.mangle(m.files[name]) }); b == nil {
		return nil, 0, backup.Unreadable(cmp.Or(err, fs.ErrNotExist))
	}
	return io.NopCloser(bytes.NewReader(b)), int64(len(b)), nil
}

func (m *memory) Stat(ctx context.Context, name string) (size int64, exists bool, err error) {
	err = m.do(ctx, "stat", name, func() { size, exists = int64(len(m.files[name])), m.files[name] != nil })
	return size, exists, err
}

func (m *memory) Delete(ctx context.Context, name string) error {
	return m.do(ctx, "delete", name, func() { delete(m.files, name) })
}

// complete returns the revisions of cluster 1's complete backups, in the order of their names.
func (m *memory) complete() (revisions []int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	clusters, _ := store.Catalog(context.Background(), &memory{files: m.files, fault: noFault})
	for _, e := range clusters[1] {
		if file := m.files[e.Name()]; e.Complete {
			summary, _ := backup.Read(bytes.NewReader(file), int64(len(file)), backup.Contents{})
			revisions = append(revisions, summary.Revision)
		}
	}
	return revisions
}

func (m *memory) expect(t *testing.T, files int, numbers ...int64) {
	t.Helper()
	if got := m.complete(); !slices.Equal(got, numbers) || len(m.files) != files {
		t.Errorf("backups %v in %d files, want %v in %d", got, len(m.files), numbers, files)
	}
}

func (m *memory) seed(cluster uint64, age time.Duration) {
	m.add(store.ID{Cluster: cluster, Sequence: 1, Started: time.Now().Add(-age).Unix(), Node: 9}, m.revision.Add(1))
}

// add stores a complete backup and returns its name.
func (m *memory) add(id store.ID, revision int64) string {
	var file bytes.Buffer
	backup.Save(&file, revision, func(b *backup.Writer) error {
		b.Key(&mvccpb.KeyValue{Key: []byte("k")})
		return nil
	})
	m.files[id.Name()], m.files[id.ChecksumName()] = file.Bytes(), nil
	return id.Name()
}

// writeValue writes each backup at the next revision.
func (m *memory) writeValue(size int) func(context.Context, io.Writer) error {
	return func(_ context.Context, w io.Writer) error {
		b := backup.NewWriter(w, m.revision.Add(1))
		b.Key(&mvccpb.KeyValue{Key: []byte("k"), Value: make([]byte, size)})
		return b.Close()
	}
}

func (m *memory) config(node uint64, keep int) Config {
	return Config{
		Store: m, Cluster: 1, Node: node, Interval: time.Minute, Keep: keep,
		Leads: func() bool { return true }, Write: m.writeValue(1), Log: slog.New(slog.DiscardHandler),
	}
}

func runFor(d time.Duration, c Config) *Scheduler {
	s := Start(c)
	synctest.Sleep(d)
	s.Close()
	return s
}

func TestRetentionSparesOtherFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		m.seed(2, 0)
		abandoned := store.ID{Cluster: 1, Node: 9}.Name()
		for _, name := range []string{abandoned, abandoned + ".gpg", "latchkey-manual.db"} {
			m.files[name] = nil
		}
		s := runFor(270*time.Second, m.config(1, 3))
		m.expect(t, 10, 4, 5, 6)
		if math.Round(s.Age()) != 30 || s.Failures() != 0 {
			t.Errorf("age %v, %d failures", s.Age(), s.Failures())
		}
	})
}

func TestFollowerTakesNoBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		c := m.config(1, 1)
		c.Leads = func() bool { return false }
		if age := runFor(time.Minute, c).Age(); !math.IsInf(age, 1) {
			t.Errorf("age %v", age)
		}
		m.expect(t, 0)
	})
}

func TestScheduleSurvivesRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		for i := range uint64(21) {
			if age := runFor(7*time.Second, m.config(i%3, 9)).Age(); age > 61 {
				t.Errorf("age %v", age)
			}
		}
		m.expect(t, 6, 1, 2, 3)
	})
}

func TestBackupFromTheFuture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		m.seed(1, -time.Hour)
		runFor(30*time.Second, m.config(1, 1))
		m.expect(t, 2, 2)
	})
}

func TestFailureKeepsTheLastBackup(t *testing.T) {
	fail := func(at, suffix string, hang bool) func(*memory, *Config) {
		return func(m *memory, _ *Config) {
			m.fault = func(ctx context.Context, op, name string) error {
				if op != at || !strings.HasSuffix(name, suffix) {
					return ctx.Err()
				}
				if hang {
					<-ctx.Done()
				}
				return errInjected
			}
		}
	}
	var other bytes.Buffer
	if err := backup.Save(&other, 7, (*backup.Writer).Err); err != nil {
		t.Fatal(err)
	}
	for name, inject := range map[string]func(*memory, *Config){
		"list": fail("list", "", false), "upload": fail("open", "", false), "lost response": fail("stored", ".db", false),
		"download": fail("get", "", false), "checksum file": fail("put", ".sha256", false),
		"hung list": fail("list", "", true), "hung upload": fail("open", "", true), "hung download": fail("get", "", true),
		"truncated":      func(m *memory, _ *Config) { m.mangle = func(b []byte) []byte { return b[:len(b)-1] } },
		"another backup": func(m *memory, _ *Config) { m.mangle = func([]byte) []byte { return other.Bytes() } },
		"no quorum":      func(_ *memory, c *Config) { c.Write = func(context.Context, io.Writer) error { return errInjected } },
		"invalid backup": func(_ *memory, c *Config) { c.Write = func(context.Context, io.Writer) error { return nil } },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMemory()
				m.seed(1, time.Hour)
				c := m.config(1, 1)
				inject(m, &c)
				s := runFor(16*time.Minute, c)
				if !slices.Equal(m.complete(), []int64{1}) || len(m.files) > 3 || s.Failures() < 2 || s.Age() < 3600 {
					t.Errorf("backups %v in %d files, %d failures, age %v", m.complete(), len(m.files), s.Failures(), s.Age())
				}
				m.fault, m.mangle = noFault, bytes.Clone
				runFor(time.Second, m.config(2, 1))
				if len(m.files) != 2 || m.complete()[0] == 1 {
					t.Errorf("after the fault: backups %v in %d files", m.complete(), len(m.files))
				}
			})
		})
	}
}

func TestConcurrentLeadersAlwaysLeaveABackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		m.seed(1, time.Hour)
		random := rand.New(rand.NewPCG(1, 2))
		m.fault = func(ctx context.Context, op, name string) error {
			m.mu.Lock()
			delay, fails := time.Duration(random.Int64N(2e9)), random.IntN(20) == 0
			m.mu.Unlock()
			if len(m.complete()) == 0 {
				t.Errorf("no backup before %s %s", op, name)
			}
			if fails || ctx.Err() != nil {
				return errInjected
			}
			time.Sleep(delay)
			return nil
		}
		var wg sync.WaitGroup
		for node := range uint64(3) {
			wg.Go(func() {
				defer Start(m.config(node, 1)).Close()
				time.Sleep(time.Hour)
			})
		}
		wg.Wait()
		if got := m.complete(); got[0] < 40 {
			t.Errorf("backups %v", got)
		}
	})
}

// A hung file system ignores contexts.
func TestHungStoreBlocksNeitherTheViewNorClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		m.fault = func(_ context.Context, op, _ string) error {
			if op == "open" {
				<-t.Context().Done()
			}
			return nil
		}
		var released atomic.Bool
		c := m.config(1, 1)
		c.Write = func(ctx context.Context, w io.Writer) error {
			defer released.Store(true)
			return m.writeValue(1)(ctx, w)
		}
		defer Start(c).Close()
		time.Sleep(stallTimeout + time.Second)
		if !released.Load() {
			t.Error("the view is still open")
		}
	})
}

func TestTransfersArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		c := m.config(1, 1)
		c.Write = m.writeValue(4 * stepBytes)
		runFor(tick+7*stepTime, c)
		m.expect(t, 0)
		runFor(tick+9*stepTime, c)
		m.expect(t, 2, 2)
	})
}

func TestAbandonedUploadDoesNotFillTheStoreForGood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		partial := store.ID{Cluster: 1, Sequence: 1, Started: time.Now().Unix(), Node: 9}.Name()
		m.files[partial] = []byte("part")
		m.fault = func(_ context.Context, op, _ string) error {
			if op == "open" && m.files[partial] != nil {
				return errInjected
			}
			return nil
		}
		runFor(abandonedAfter, m.config(1, 2))
		m.expect(t, 1)
		runFor(time.Second, m.config(1, 2))
		m.expect(t, 2, m.revision.Load())
	})
}
