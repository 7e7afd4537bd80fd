//go:build integration

package dev

import (
	"strconv"
	"testing"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// An STM reads its first key at one node, and the others at further nodes with the first response's revision.
func TestSTMWithSeveralEndpoints(t *testing.T) {
	t.Parallel()
	const rounds = 40
	keys := []string{"a", "j", "s"} // on different shards
	etcd := harness.Dial(t, harness.StartDev(t).Endpoints...)
	defer etcd.Close()
	for round := range rounds {
		key := keys[round%len(keys)]
		put, err := etcd.Put(t.Context(), key, strconv.Itoa(round))
		harness.Must(t, put, err)
		_, err = concurrency.NewSTM(etcd, func(stm concurrency.STM) error {
			value := stm.Get(key)
			for _, other := range keys {
				stm.Get(other)
			}
			stm.Put(key+"/copy", value)
			return nil
		})
		if err != nil {
			t.Errorf("round %d: %v", round, err)
		}
	}
}
