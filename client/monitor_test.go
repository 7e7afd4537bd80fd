package client

import (
	"testing"
	"testing/synctest"
	"time"
)

// Detecting a silent stream takes most of the time within which a holder must notice a force-release.
func TestHolderReadsAtOnceWhenItsStreamFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		g := f.hold(t, "a")
		<-f.monitors
		f.streamFrozen.Store(true) // no new stream opens, and a read finds no key
		time.Sleep(5 * time.Second)
		wantError(t, g.Lost(), ErrTaken)
	})
}
