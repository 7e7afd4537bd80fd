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
// at the other nodes. If the client's node lacks a shard, Dial and NewRouting save the hop to a node that has it.
//
// Acquires, releases and renewals share one gRPC stream, so unary interceptors do not see them. If a call's context has
// gRPC metadata, as from clientv3.WithRequireLeader, the client falls back to unary calls and polling, which are slower.
//
// With thousands of clients from New, add grpc.WithStaticStreamWindowSize(1<<20) and grpc.WithStaticConnWindowSize(1<<20)
// to their DialOptions. Otherwise gRPC sends a ping to tune its flow control after every heartbeat on that stream. With
// these options, a connection carries at most 1 MiB per round trip.
//
// This package, concurrency.Mutex, etcdctl lock and the lock API share one FIFO queue per lock name.
package client
