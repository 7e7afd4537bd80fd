package admin

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/system"
)

func TestConsolesShareCompleteChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		s := &Service{checked: newCheckCache()}
		s.c.Check = func(ctx context.Context, _ func(*system.State) ([]uint64, error)) (*latchkeyv1.ClusterCheck, error) {
			runs++
			return &latchkeyv1.ClusterCheck{Ok: timing.Sleep(ctx, 2*checkMaxAge)}, nil
		}
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if result, err := s.recentCheck(impatient, nil); err == nil {
			t.Errorf("a canceled check returned %v", result)
		}
		for range 2 {
			runs = 0
			var consoles sync.WaitGroup
			for range 100 {
				consoles.Go(func() {
					result, err := s.recentCheck(t.Context(), nil)
					if check, ok := result.(checkJSON); !ok || !check.OK {
						t.Errorf("got %v, %v", result, err)
					}
				})
			}
			consoles.Wait()
			if runs != 1 {
				t.Errorf("%d checks ran, want 1", runs)
			}
			time.Sleep(checkMaxAge)
		}
	})
}
