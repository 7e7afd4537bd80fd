package compactor

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// growing gains one revision a second and remembers its compactions.
type growing struct {
	start     time.Time
	fail      int
	compacted []int64
}

func (s *growing) Revision() int64 { return int64(time.Since(s.start)/time.Second) + 1 }

// Retaining says that every third revision changed nothing.
func (s *growing) Retaining(_ context.Context, n int64) (int64, error) {
	return max(s.Revision()-n*3/2, 0), nil
}

func (s *growing) Compact(_ context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	if s.fail > 0 {
		s.fail--
		return nil, errors.New("no leader")
	}
	s.compacted = append(s.compacted, r.Revision)
	return &pb.CompactionResponse{}, nil
}

func compactions(t *testing.T, c RetentionConfig, fail int, d time.Duration) []int64 {
	t.Helper()
	s := &growing{start: time.Now(), fail: fail}
	c.Store = s
	c.Log = slog.New(slog.DiscardHandler)
	if c.Leads == nil {
		c.Leads = func() bool { return true }
	}
	k := StartRetention(c)
	time.Sleep(d)
	k.Close()
	return s.compacted
}

func TestCompactions(t *testing.T) {
	for _, tc := range []struct {
		name   string
		config RetentionConfig
		fail   int
		run    time.Duration
		want   []int64
	}{
		{"short period", RetentionConfig{Period: 10 * time.Minute}, 0, 31 * time.Minute, []int64{1, 601, 1201}},
		{"long period", RetentionConfig{Period: 2 * time.Hour}, 0, 4*time.Hour + time.Minute, []int64{1, 3601, 7201}},
		{"hardly a period", RetentionConfig{Period: 5 * time.Nanosecond}, 0, 2500 * time.Millisecond, []int64{1, 2, 3}},
		{"failure is tried again", RetentionConfig{Period: 10 * time.Minute}, 1, 12 * time.Minute, []int64{61}},
		{"revisions", RetentionConfig{Revisions: 100}, 0, 11 * time.Minute, []int64{151, 451}},
		{"another node's work", RetentionConfig{Revisions: 100, Leads: func() bool { return false }}, 0, time.Hour, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if got := compactions(t, tc.config, tc.fail, tc.run); !slices.Equal(got, tc.want) {
					t.Errorf("compacted at %v, want %v", got, tc.want)
				}
			})
		})
	}
}

// aging records the age of the history that each compaction keeps.
type aging struct {
	growing

	ages []time.Duration
}

func (s *aging) Compact(_ context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	s.ages = append(s.ages, time.Since(s.start)-time.Duration(r.Revision-1)*time.Second)
	return &pb.CompactionResponse{}, nil
}

func TestPeriodicCompactionKeepsItsWholeRetention(t *testing.T) {
	// The last two are not multiples of the time between samples.
	for _, period := range []time.Duration{10 * time.Second, time.Hour, 65 * time.Minute, 24*time.Hour + time.Second} {
		for _, leadsAfter := range []time.Duration{0, period * 5 / 2} {
			synctest.Test(t, func(t *testing.T) {
				s := &aging{start: time.Now()}
				k := StartRetention(RetentionConfig{
					Store: s, Period: period, Log: slog.New(slog.DiscardHandler),
					Leads: func() bool { return time.Since(s.start) >= leadsAfter },
				})
				time.Sleep(6 * period)
				k.Close()
				if len(s.ages) == 0 || slices.Min(s.ages) < period || slices.Max(s.ages) > period+period/compactionSamples {
					t.Errorf("with a retention of %v and leadership after %v, compactions kept %v", period, leadsAfter, s.ages)
				}
			})
		}
	}
}
