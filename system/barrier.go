package system

import "context"

// kindAuthBarrier carries an authBarrierRecord, and authBarrierTag stores it.
const (
	kindAuthBarrier kind = 20
	authBarrierTag  byte = 'f'
)

// authBarrierRecord is the stored form of State.AuthBarrier.
type authBarrierRecord struct {
	Epoch uint64 `json:"epoch"`
}

// RecordAuthBarrier records that every data shard has an auth epoch barrier of at least epoch.
func (c *Cluster) RecordAuthBarrier(ctx context.Context, epoch uint64) error {
	_, err := c.propose(ctx, kindAuthBarrier, authBarrierRecord{epoch})
	return err
}

func (r *run) authBarrier(p authBarrierRecord) {
	if p.Epoch > r.current().AuthBarrier {
		r.change().AuthBarrier = p.Epoch
		r.out.set([]byte{stateTag, authBarrierTag}, p)
	}
}

func (s *State) takeAuthBarrier(value []byte) error {
	var p authBarrierRecord
	err := decode(value, &p)
	s.AuthBarrier = p.Epoch
	return err
}
