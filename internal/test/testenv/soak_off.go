//go:build !soak

package testenv

// Soak reports whether the tests were built with the soak tag.
const Soak = false
