// Package examples tests the programs in examples/ against `latchkey dev`. The adapters' modules use its helpers for
// their own examples.
package examples
