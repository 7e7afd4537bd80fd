//go:build integration

package server

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestMutexOutlastsTheQuota(t *testing.T) {
	t.Parallel()
	const quota, workers, cycles = 1 << 20, 16, 100 // with long names, the history is three times the quota
	s := harness.Serve(t, fmt.Sprint("--quota-backend-bytes=", quota))
	session, err := concurrency.NewSession(s.C, concurrency.WithTTL(600))
	succeed(t, err)
	defer session.Close()
	var group errgroup.Group
	for worker := range workers {
		mutex, ctx := concurrency.NewMutex(session, fmt.Sprintf("%01000d", worker)), s.Bound()
		group.Go(func() error {
			for range cycles {
				if err := mutex.Lock(ctx); err != nil {
					return err
				}
				if err := mutex.Unlock(ctx); err != nil {
					return err
				}
			}
			return nil
		})
	}
	succeed(t, group.Wait())
}

func TestWritersThatOutrunCompactionRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	const quota, workers, puts = 4 << 20, 16, 20
	s := harness.Serve(t, fmt.Sprint("--quota-backend-bytes=", quota))
	value := strings.Repeat("v", quota/64)
	var group errgroup.Group
	for worker := range workers {
		group.Go(func() (err error) {
			for i := 0; i < puts && err == nil; i++ {
				_, err = s.C.Put(t.Context(), fmt.Sprint(worker), value)
			}
			return err
		})
	}
	succeed(t, group.Wait())
}

func TestCurrentKeysStillRaiseTheAlarm(t *testing.T) {
	t.Parallel()
	const quota = 1 << 20
	s := harness.Serve(t, fmt.Sprint("--quota-backend-bytes=", quota))
	var err error
	for i := 0; i < 20 && err == nil; i++ {
		_, err = s.C.Put(s.Bound(), fmt.Sprint(i), strings.Repeat("v", quota/10))
	}
	if !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Fatalf("the put that is too much: %v", err)
	}
	alarms, err := s.C.AlarmList(s.Bound())
	succeed(t, err)
	if len(alarms.Alarms) != 1 {
		t.Errorf("alarms: %v", alarms.Alarms)
	}
}

func TestDiskSpaceReturnsAfterCompaction(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t, "--initial-splits=m")
	value, random := make([]byte, 200_000), rand.NewChaCha8([32]byte{})
	for i := range 200 {
		_, _ = random.Read(value)
		s.Put([]string{"a", "z"}[i%2], string(value))
	}
	status, err := s.C.Status(s.Bound(), s.Addr)
	succeed(t, err)
	if status.DbSizeInUse != status.DbSize {
		t.Errorf("history looks like fragmentation: %d of %d bytes are in use", status.DbSizeInUse, status.DbSize)
	}
	full := sizeOf(s.Dir)
	s.Compact(s.Revision())
	succeed(t, harness.UntilDone(s.Bound(), func() error {
		if size := sizeOf(s.Dir); size > full/20 {
			return fmt.Errorf("the data directory keeps %d of %d bytes", size, full)
		}
		return nil
	}))
}

func TestDeletingKeysWithEmptyValuesFreesTheQuota(t *testing.T) {
	t.Parallel()
	for _, splits := range []string{"", "k/5"} {
		t.Run("splits="+splits, func(t *testing.T) {
			t.Parallel()
			const quota = 1 << 20
			s := harness.Serve(t, fmt.Sprint("--quota-backend-bytes=", quota), "--initial-splits="+splits, "--compact-near-quota=false")
			var err error
			for i := 0; err == nil; i++ {
				_, err = s.C.Put(s.Bound(), fmt.Sprintf("k/%d/%020000d", i%10, i), "")
			}
			if !errors.Is(err, rpctypes.ErrNoSpace) {
				t.Fatalf("the put that is too much: %v", err)
			}
			s.DeletePrefix("k/")
			s.Compact(s.Revision())
			_, err = s.C.AlarmDisarm(s.Bound(), &clientv3.AlarmMember{})
			succeed(t, err)
			s.Put("again", strings.Repeat("v", quota/3))
			s.Restart()
			s.Put("after a restart", strings.Repeat("v", quota/3))
		})
	}
}
