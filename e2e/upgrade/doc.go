// Package upgrade runs earlier releases of the server, and replaces them with this build: the latest release node by
// node and under load, and older ones after a full stop.
package upgrade
