// Package k8slock stores the leader election of Kubernetes' client-go in Latchkey, and gives the leader a fencing token.
// Use a Lock as the Lock of a leaderelection.LeaderElectionConfig.
//
// The election is one key with client-go's record. client-go decides when a leader has expired, by its LeaseDuration.
package k8slock
