package faults

import (
	"math"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// A long outage leaves many writes of unknown outcome.
func TestRegisterCheckDecidesAfterAnOutage(t *testing.T) {
	for last, want := range map[int64]porcupine.CheckResult{1: porcupine.Ok, 0: porcupine.Illegal} {
		var ops []porcupine.Operation
		for i := range int64(100) {
			ops = append(ops, porcupine.Operation{Input: access{write: true, value: i + 1}, Output: answer{unknown: true}, Call: i, Return: math.MaxInt64})
		}
		ops = append(ops,
			porcupine.Operation{Input: access{}, Output: answer{value: 1}, Call: 200, Return: 201},
			porcupine.Operation{Input: access{}, Output: answer{value: last}, Call: 202, Return: 203})
		if got := porcupine.CheckOperationsTimeout(registerModel, withoutUnseenWrites(ops), 5*time.Second); got != want {
			t.Errorf("reads of 1 and %d: %v, want %v", last, got, want)
		}
	}
}
