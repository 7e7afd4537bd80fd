// Package control declares the configuration, interfaces and errors of the placement service. Package placement
// implements them. They are internal so that they can change between releases.
package control
