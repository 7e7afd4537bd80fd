//go:build integration

package lock

import "testing"

// This covers rolling upgrades, during which commands run in steps.
func TestModelInSteps(t *testing.T) {
	checkModel(t, 1, func(m *memory) Store { return m })
}
