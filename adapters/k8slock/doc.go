// Package k8slock stores the leader election of Kubernetes' client-go in Latchkey, and gives the leader a fencing token.
// Use a Lock as the Lock of a leaderelection.LeaderElectionConfig, or as the LeaderElectionResourceLockInterface of a
// controller-runtime manager.
//
// The election is one key with client-go's record. client-go decides when a leader has expired, by its LeaseDuration.
//
// client-go's ReleaseOnCancel does not wait for the leader's work, so cancel the elector's context only after that has
// stopped. After a failed renewal, the lock does not release the record, and leaves it to expire.
//
// The module requires client-go 0.27. Earlier versions wait for their own LeaseDuration instead of the leader's, and do
// not always report the end of a term, so a token could outlive its term.
package k8slock
