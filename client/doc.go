// Package client acquires distributed locks on Latchkey or etcd, and notifies a holder before its lease
// can expire.
//
//	c, err := client.Dial(client.Config{Endpoints: endpoints})
//	defer c.Close(ctx)
//	err = c.Do(ctx, "accounts/7", func(ctx context.Context, token fence.Token) error { return write(ctx, token) })
//
// New uses an existing clientv3 client instead, and Client.Open starts a session for many locks.
//
// A session is a lease that is renewed in the background. All of its locks end with it. A grant's
// context is cancelled before the lease can expire on the server. A write that is already in flight can
// still arrive late, so send the fencing token with it and check that at the resource with package fence.
//
// Client.Lead runs a function as the only leader of an election, Client.Elect campaigns in the background, and
// Client.Observe follows the leader.
// Session.AcquireAll takes several locks at once. HoldAtMost and HoldAtLeast bound a hold, Client.SetListener
// reports events, and WithCredentials lets locks survive a password change.
//
// List every node in the clientv3 endpoints. If a node stops responding, the client repeats its requests
// at the other nodes. On a cluster with several shards, NewRouting and OpenFor save hops between nodes.
//
// This package, concurrency.Mutex, etcdctl lock and the lock API share one FIFO queue per lock name.
package client
