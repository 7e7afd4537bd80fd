// Package fencing tests that real databases reject writes from a stale lock holder.
package fencing
