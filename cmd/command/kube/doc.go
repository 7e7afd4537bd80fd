// Package kube does the Helm chart's work against the Kubernetes API: it replaces outdated pods
// without losing the quorum, prepares upgrades and finds a pod's zone. See docs/design/kubernetes.md.
//
// It makes its six requests with net/http, so that the server does not link client-go.
//
// This package is not a public API.
package kube
