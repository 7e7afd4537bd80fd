// Package deploy tests the files under deploy/ with the tools that read them: Prometheus, Helm and
// Docker Compose. Containers run as local processes on loopback.
package deploy
