// Package smoke holds the three-node test of the default test tier.
package smoke
