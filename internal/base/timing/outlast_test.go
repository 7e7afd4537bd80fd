package timing

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"
)

func TestOutlast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		ctx, done := Outlast(parent, time.Minute)
		defer done()
		if <-ctx.Done(); time.Since(began) != time.Second+time.Minute {
			t.Errorf("ended after %v", time.Since(began))
		}
	})
}

func TestOutlastKeepsNothingAfterDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type key struct{}
		value := new([1024]byte)
		kept := weak.Make(value)
		parent, cancel := context.WithCancel(context.WithValue(t.Context(), key{}, value))
		_, done := Outlast(parent, time.Minute)
		cancel()
		done()
		synctest.Wait()
		if runtime.GC(); kept.Value() != nil {
			t.Error("the context's value is still reachable")
		}
	})
}
