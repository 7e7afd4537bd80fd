package raft

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// blockingOracle is an oracle that confirms every claim, and that a test can block.
type blockingOracle struct {
	counter

	// asked is signaled after each allocation, whose response then waits until answer is closed. Both may be nil.
	asked, answer chan struct{}
	// claimed is signaled for each claim, which then waits until prove is closed.
	claimed, prove chan struct{}
}

func newBlockingOracle() *blockingOracle {
	return &blockingOracle{last: 1, claimed: make(chan struct{}, 1), prove: make(chan struct{})}
}

func (o *blockingOracle) Ask(ctx context.Context, count int, by Leading) (Block, error) {
	b, err := o.counter.Ask(ctx, count, by)
	if o.asked != nil {
		select {
		case o.asked <- struct{}{}:
		default: // already signaled
		}
		<-o.answer
	}
	return b, err
}

func (o *blockingOracle) CheckClaims(ctx context.Context, claims []Claim) (since Since, proved []bool, err error) {
	o.claimed <- struct{}{}
	select {
	case <-o.prove:
	case <-ctx.Done():
		return since, nil, context.Cause(ctx)
	}
	for range claims {
		proved = append(proved, true)
	}
	return since, proved, nil
}

// promiseTogether closes a revision for all keys with CloseRevisionOnEach.
func (nd *testNode) promiseTogether(ctx context.Context, rev int64) (index uint64, err error) {
	CloseRevisionOnEach(ctx, rev, []*Replica{nd.r}, func(_ *Replica, at uint64, failed error) { index, err = at, failed })
	return index, err
}

// A command requests revisions after a claim, and gets the response after the revision is closed. It must use none up
// to the closed revision, even if the oracle breaks its contract and allocates one.
func TestClaimHoldsNumbersBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		oracle := newBlockingOracle()
		oracle.asked, oracle.answer = make(chan struct{}, 1), make(chan struct{})
		c := makeCluster(t, 1, cluster{oracle: oracle})
		defer c.close()
		nd, _ := c.leader(0)
		const rev = 10
		promised := make(chan error, 1)
		go func() {
			_, err := nd.promiseTogether(t.Context(), rev)
			promised <- err
		}()
		<-oracle.claimed
		added := make(chan error, 1)
		go func() { added <- nd.addOnce("x") }()
		<-oracle.asked
		close(oracle.prove)
		if err := <-promised; err != nil {
			t.Error(err)
		}
		close(oracle.answer)
		if err := <-added; err != nil {
			t.Error(err)
		}
		nd.r.mu.Lock()
		defer nd.r.mu.Unlock()
		if nd.r.usedRev <= rev {
			t.Errorf("number %d was used after %d was promised", nd.r.usedRev, int64(rev))
		}
	})
}

// The caller that started closing a revision gives up. A caller that joined keeps waiting for the same attempt, which
// ends when the host closes.
func TestClaimOutlivesItsCaller(t *testing.T) {
	for _, closed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			oracle := newBlockingOracle()
			c := makeCluster(t, 1, cluster{oracle: oracle})
			defer c.close()
			nd, _ := c.leader(0)
			ctx, cancel := context.WithCancel(t.Context())
			began, joined := make(chan error, 1), make(chan error, 1)
			go func() {
				_, err := nd.promiseTogether(ctx, 10)
				began <- err
			}()
			<-oracle.claimed
			go func() {
				_, err := nd.r.CloseRevisionForAll(t.Context(), 10)
				joined <- err
			}()
			synctest.Wait()
			cancel()
			if err := <-began; err == nil {
				t.Error("promised to one who has given up")
			}
			time.Sleep(nd.host.oracleTimeout() / 2)
			select {
			case err := <-joined:
				t.Fatalf("another promise was begun: %v", err)
			default:
			}
			if closed {
				c.stop(nd)
			} else {
				close(oracle.prove)
			}
			if err := <-joined; closed == (err == nil) {
				t.Errorf("closed %v: %v", closed, err)
			}
		})
	}
}
