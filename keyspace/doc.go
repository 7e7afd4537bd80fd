// Package keyspace is the keys and leases as a client may use them. It validates a request, identifies the caller, applies
// the quotas and alarms, charges reads to the memory budgets, and then calls the router. Packages api and lock both call it,
// so a lock passes the same checks as a put.
//
// Its errors are sentinels, its own or those of lower packages, or the cause of a context. It creates no gRPC status.
//
// Whatever weakens or skips a check is a parameter. A context carries only the caller's identity, its connection and the
// accounts that pay for the call. The input of a safety check is a method of a required interface, so that no configuration
// can leave it out.
//
// The package is not a public API. DESIGN.md gives the order of the checks.
package keyspace
