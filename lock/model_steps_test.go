//go:build integration

package lock

import "testing"

// This covers commands that run in steps.
func TestModelInSteps(t *testing.T) {
	checkModel(t, 1, func(m *memory) Keyspace { return m })
}
