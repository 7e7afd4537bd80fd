// Package controller tests adapters/k8slock with controller-runtime. It is in this module so that the adapter
// requires neither controller-runtime nor a recent client-go.
package controller
