openapi: 3.1.0
info:
  title: Latchkey's lock and shard API
  version: v1
  description: >-
    Locks with fencing tokens and shard administration, on the client port. docs/reference/lock-api.md and
    docs/operate/sharding.md explain each call. If authentication is enabled, send an auth token in the Authorization
    header. The shard, placement and quota calls then require the root role.
  license:
    name: Apache-2.0
    identifier: Apache-2.0
servers:
  - url: http://localhost:2379
security:
  - {}
  - token: []
paths:
  /api/v1/locks/acquire:
    post:
      operationId: acquire
      summary: Acquire a lock, or several, all or none.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Acquire'}}}
      responses:
        '200':
          description: All requested locks were acquired.
          content: {application/json: {schema: {$ref: '#/components/schemas/Acquired'}}}
        '409':
          description: >-
            The lock was not acquired within block_time_ms (NotAcquired), or the request was part of a
            deadlock (Error).
          content: {application/json: {schema: {oneOf: [{$ref: '#/components/schemas/NotAcquired'}, {$ref: '#/components/schemas/Error'}]}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/locks/renew:
    post:
      operationId: renew
      summary: Renew the lease of a lock.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Renew'}}}
      responses:
        '200':
          description: The lease is renewed.
          content: {application/json: {schema: {$ref: '#/components/schemas/Renewed'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/locks/release:
    post:
      operationId: release
      summary: Release one hold. Idempotent if request_id is set or the lock has a single hold.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Release'}}}
      responses:
        '200':
          description: The hold was released or had already ended.
          content: {application/json: {schema: {$ref: '#/components/schemas/Released'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/locks/validate:
    post:
      operationId: validate
      summary: Check whether a token belongs to a current holder.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Validate'}}}
      responses:
        '200':
          description: The result, some of the current holders, and their number.
          content: {application/json: {schema: {$ref: '#/components/schemas/Validated'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/locks/force-release:
    post:
      operationId: forceRelease
      summary: Remove a holder or a waiter, and lift its lock delay and minimum hold.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/ForceRelease'}}}
      responses:
        '200':
          description: The entry or the delay was removed.
          content: {application/json: {schema: {$ref: '#/components/schemas/ForceReleased'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/locks:
    get:
      operationId: list
      summary: List a page of the locks that are in use.
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: A prefix of the lock names.}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
        - {name: cursor, in: query, schema: {type: string}, description: The cursor from the previous page.}
        - {name: sort, in: query, schema: {type: string, enum: [waiters]}, description: 'Most waiters first, instead of by name.'}
        - {name: holder, in: query, schema: {type: string}, description: Text in the client ID, name or metadata of a holder.}
        - {name: values, in: query, schema: {type: boolean, default: false}, description: "Adds the start of each leader's value."}
      responses:
        '200':
          description: A page.
          content: {application/json: {schema: {$ref: '#/components/schemas/List'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/locks/{lock_key}:
    parameters:
      - {$ref: '#/components/parameters/lock_key'}
    get:
      operationId: get
      summary: Get a lock's holders and waiters.
      parameters:
        - {name: details, in: query, schema: {type: boolean, default: false}, description: 'Adds value and held_ms, at the cost of further reads.'}
      responses:
        '200':
          description: The lock, which may be free.
          content: {application/json: {schema: {$ref: '#/components/schemas/Lock'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/locks/{lock_key}/watch:
    parameters:
      - {$ref: '#/components/parameters/lock_key'}
    get:
      operationId: watch
      summary: Stream a lock's events as server-sent events.
      parameters:
        - {name: from, in: query, schema: {type: integer, format: int64, minimum: 0}, description: The first revision to report. By default the stream starts with the current queue.}
        - {name: Last-Event-ID, in: header, schema: {type: integer, format: int64}, description: 'The last id received. It takes precedence over from.'}
      responses:
        '200':
          description: Events whose data is an Event. The revision follows its events as an id, and is repeated every five seconds while the lock is idle.
          content: {text/event-stream: {schema: {$ref: '#/components/schemas/Event'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/expiries:
    get:
      operationId: listExpiries
      summary: List the holders whose leases have recently expired, newest first.
      description: It lists only locks that the caller may read.
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: A prefix of the lock names.}
        - {name: lock_key, in: query, schema: {type: string}, description: The name of one lock.}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
      responses:
        '200':
          description: The expiries.
          content: {application/json: {schema: {$ref: '#/components/schemas/Expiries'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/sessions:
    post:
      operationId: openSession
      summary: Open a session, a lease that locks share.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/OpenSession'}}}
      responses:
        '200':
          description: The session.
          content: {application/json: {schema: {$ref: '#/components/schemas/Session'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/sessions/renew:
    post:
      operationId: renewSession
      summary: Renew a session with all its locks.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/SessionID'}}}
      responses:
        '200':
          description: The session.
          content: {application/json: {schema: {$ref: '#/components/schemas/Session'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/sessions/close:
    post:
      operationId: closeSession
      summary: Close a session and remove its queue entries. Idempotent.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/CloseSession'}}}
      responses:
        '200':
          description: The session is closed.
          content: {application/json: {schema: {$ref: '#/components/schemas/Closed'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/sessions/renewals:
    post:
      operationId: renewMany
      summary: Renew many sessions or locks.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Renewals'}}}
      responses:
        '200':
          description: Each renewal has a result, which may be an error.
          content: {application/json: {schema: {$ref: '#/components/schemas/RenewalResults'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/shards:
    get:
      operationId: listShards
      summary: List the active shards in key order, and the running split or merge.
      responses:
        '200':
          description: The shards.
          content: {application/json: {schema: {$ref: '#/components/schemas/Shards'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/shards/split:
    post:
      operationId: splitShards
      summary: Add split points. Returns when the new shards serve.
      description: >-
        The shards are unchanged after 400 (invalid key), 409 (already a split point, the cluster cannot
        reshard now, or the reshard was aborted) and 507 (too little disk space).
        After 503 the outcome is unknown. A reshard that has started continues if the client disconnects.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Split'}}}
      responses:
        '200':
          description: The shards after the change.
          content: {application/json: {schema: {$ref: '#/components/schemas/Shards'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/shards/merge:
    post:
      operationId: mergeShards
      summary: Remove a split point. Returns when the new shard serves.
      description: >-
        The shards are unchanged after 400 (invalid key), 404 (not a split point), 409 (the cluster cannot
        reshard now, or the reshard was aborted) and 507 (too little disk space).
        After 503 the outcome is unknown. A reshard that has started continues if the client disconnects.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Merge'}}}
      responses:
        '200':
          description: The shards after the change.
          content: {application/json: {schema: {$ref: '#/components/schemas/Shards'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/shards/move:
    post:
      operationId: moveReplica
      summary: Move a shard's replica to another node. Returns when the move has finished.
      description: >-
        The shard keeps its replicas after 400, 404 (no such shard or node) and 409 (the move is invalid or unsafe,
        or was cancelled). After 503 the outcome is unknown. A move continues if the client disconnects.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/MoveRequest'}}}
      responses:
        '200':
          description: The shards after the move.
          content: {application/json: {schema: {$ref: '#/components/schemas/Shards'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/placement:
    get:
      operationId: getPlacement
      summary: Get the placement settings, the state of the nodes and the plan.
      responses:
        '200':
          description: The status.
          content: {application/json: {schema: {$ref: '#/components/schemas/Placement'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/placement/set:
    post:
      operationId: setPlacement
      summary: Change the settings that the request has.
      description: >-
        Nothing is changed after 400 (a value is out of range) and 409 (too few nodes, or a node runs an older version).
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/PlacementSettings'}}}
      responses:
        '200':
          description: The status after the change.
          content: {application/json: {schema: {$ref: '#/components/schemas/Placement'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/placement/drain:
    post:
      operationId: drainNode
      summary: Start or cancel the drain of a node. Does not wait for the replicas to move.
      description: >-
        Nothing is changed after 400, 404 (no such node) and 409 (the other nodes cannot take over its replicas).
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/DrainRequest'}}}
      responses:
        '200':
          description: The status after the change.
          content: {application/json: {schema: {$ref: '#/components/schemas/Placement'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/budgets:
    get:
      operationId: listBudgets
      summary: List this node's budgets with their heaviest clients.
      description: It requires the root role. It works without a quorum and while budgets are exhausted.
      responses:
        '200':
          description: All budgets.
          content: {application/json: {schema: {$ref: '#/components/schemas/Budgets'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/check:
    get:
      operationId: checkCluster
      summary: Return the findings of latchkey check.
      description: It requires the root role, and works without a quorum. A node reuses each result for two seconds.
      responses:
        '200':
          description: The result, also if the cluster is not healthy.
          content: {application/json: {schema: {$ref: '#/components/schemas/Check'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/quotas:
    get:
      operationId: listQuotas
      summary: List the tenant quotas with their usage.
      responses:
        '200':
          description: All quotas.
          content: {application/json: {schema: {$ref: '#/components/schemas/Quotas'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/quotas/set:
    post:
      operationId: setQuota
      summary: Create or change the quota of a prefix.
      description: Nothing is changed after 400, 404 and 409. After 503 the outcome is unknown.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/SetQuota'}}}
      responses:
        '200':
          description: All quotas.
          content: {application/json: {schema: {$ref: '#/components/schemas/Quotas'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/quotas/remove:
    post:
      operationId: removeQuota
      summary: Remove the quota of a prefix.
      description: Nothing is changed after 400, 404 and 409. After 503 the outcome is unknown.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/RemoveQuota'}}}
      responses:
        '200':
          description: All quotas.
          content: {application/json: {schema: {$ref: '#/components/schemas/Quotas'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/usage:
    post:
      operationId: getUsage
      summary: Rank prefixes by stored bytes, and prefixes and users by recent writes.
      description: Changes nothing. The scan may take up to four minutes.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/GetUsage'}}}
      responses:
        '200':
          description: The rankings of the whole cluster.
          content: {application/json: {schema: {$ref: '#/components/schemas/Usage'}}}
        default: {$ref: '#/components/responses/Failed'}
components:
  securitySchemes:
    token: {type: apiKey, in: header, name: Authorization}
  parameters:
    lock_key:
      name: lock_key
      in: path
      required: true
      schema: {type: string, maxLength: 1024}
      description: >-
        The name of the lock. It may contain slashes, plain or escaped (%2F). A name that equals a call's name,
        or ends with /watch, needs an escaped character.
  responses:
    Failed:
      description: >-
        400 for an invalid field, 401 without a valid auth token, 403 if the caller lacks the lock, the session or
        the permission, 404 and 405 for unknown paths and methods, 410 for compacted history, 413 for an oversized
        body, 429 for too many requests, holds or waiters, 503 if the outcome is unknown, 507 if the store is full.
        A tenant quota returns 429 for its write rate, and 507 for its other limits.
      content: {application/json: {schema: {$ref: '#/components/schemas/Error'}}}
  schemas:
    Acquire:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string, maxLength: 1024}
        keys: {type: array, maxItems: 64, items: {type: string}, description: Several locks instead of lock_key.}
        client_id: {type: string, maxLength: 256, description: 'A random ID for one thread of work, which releases nothing while it waits. Requests with the same ID share the lock.'}
        holder_name: {type: string, maxLength: 256, description: 'Tells operators where the request comes from. It has no effect on locking.'}
        request_id: {type: string, maxLength: 256, description: 'Makes the request idempotent within its client_id or session.'}
        lease_time_ms: {type: integer, format: int64, minimum: 1}
        session_id: {type: string, description: A session instead of lease_time_ms.}
        block_time_ms: {type: integer, format: int64, minimum: 0, default: 0}
        mode: {type: string, enum: [exclusive, shared]}
        permits: {type: integer, format: int32, minimum: 1}
        of: {type: integer, format: int32, minimum: 1}
        lock_delay_ms: {type: integer, format: int64, minimum: 0, default: 0}
        hold_at_least_ms: {type: integer, format: int64, minimum: 0, default: 0}
        defer_minimum: {type: boolean, default: false}
        keep_position: {type: boolean, default: false}
        skip_renewal: {type: boolean, default: false}
        sole_lock: {type: boolean, default: false, description: 'Fails as session_busy if the session has another lock, or is on another shard.'}
        candidate_value: {type: string, description: 'Campaigns in an election with this value. The entry stays queued until it is released or its session ends.'}
        metadata: {type: string, maxLength: 4096}
    Grant:
      type: object
      properties:
        lock_key: {type: string}
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
        session_id: {type: string}
        lease_time_ms: {type: integer, format: int64}
        expires_at_epoch_ms: {type: integer, format: int64}
        holds: {type: integer, format: int32}
        request_id: {type: string, description: Identifies this hold for an idempotent release.}
        hold_at_least_ms: {type: integer, format: int64, description: The minimum hold that this grant has started.}
    Acquired:
      type: object
      description: The fields of one Grant, or grants if the request had keys.
      properties:
        acquired: {type: boolean}
        lock_key: {type: string}
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
        session_id: {type: string}
        lease_time_ms: {type: integer, format: int64}
        expires_at_epoch_ms: {type: integer, format: int64}
        holds: {type: integer, format: int32}
        grants: {type: array, items: {$ref: '#/components/schemas/Grant'}}
        revision: {type: integer, format: int64}
        request_id: {type: string, description: Identifies this hold for an idempotent release.}
        hold_at_least_ms: {type: integer, format: int64, description: The minimum hold that this grant has started.}
    NotAcquired:
      type: object
      properties:
        acquired: {type: boolean}
        error_code: {type: string, enum: [not_acquired]}
        lock_key: {type: string}
        client_id: {type: string}
        position: {type: integer, format: int32, description: 'The number of entries ahead of the caller, including holders.'}
        holders: {type: array, items: {$ref: '#/components/schemas/Place'}, description: 'The oldest holders, at most ten.'}
        holder_count: {type: integer, format: int32, description: The number of all holders.}
        revision: {type: integer, format: int64}
        delayed_ms: {type: integer, format: int64}
        delayed_token: {type: integer, format: int64, description: The former holder whose lock delay or minimum hold is running. Force-release with this token lifts both.}
        minimum_hold: {type: boolean}
    Place:
      type: object
      properties:
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
        session_id: {type: string}
        mode: {type: string, enum: [exclusive, shared]}
        permits: {type: integer, format: int32}
        of: {type: integer, format: int32}
        holds: {type: integer, format: int32}
        since_epoch_ms: {type: integer, format: int64}
        waited_ms: {type: integer, format: int64}
        remaining_ms: {type: integer, format: int64}
        minimum_remaining_ms: {type: integer, format: int64}
        metadata: {type: string}
        key: {type: string}
        holder_name: {type: string}
        value: {type: string, description: "The start of an election candidate's value. Only with details or values."}
        held_ms: {type: integer, format: int64, description: 'How long a holder has had the lock. Only with details, and if the node knows.'}
    Expiries:
      type: object
      properties:
        expiries: {type: array, items: {$ref: '#/components/schemas/Expiry'}}
        more: {type: boolean, description: Older expiries were left out.}
        silent_nodes: {type: integer, format: int32, description: 'The nodes that did not respond, whose expiries may be missing.'}
        complete_ms: {type: integer, format: int64, description: 'Older expiries may be missing, because a node has restarted or run out of room.'}
    Expiry:
      type: object
      description: A holder as of its expiry. The fields from client_id on are those of a Place.
      properties:
        lock_key: {type: string}
        age_ms: {type: integer, format: int64, description: The time since the expiry.}
        revision: {type: integer, format: int64}
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
        session_id: {type: string}
        mode: {type: string, enum: [exclusive, shared]}
        permits: {type: integer, format: int32}
        of: {type: integer, format: int32}
        holds: {type: integer, format: int32}
        since_epoch_ms: {type: integer, format: int64}
        waited_ms: {type: integer, format: int64}
        remaining_ms: {type: integer, format: int64}
        minimum_remaining_ms: {type: integer, format: int64}
        metadata: {type: string}
        key: {type: string}
        holder_name: {type: string}
        value: {type: string}
        held_ms: {type: integer, format: int64}
    Renew:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string}
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
        extend_time_ms: {type: integer, format: int64, minimum: 1}
    Renewed:
      type: object
      properties:
        renewed: {type: boolean}
        lease_time_ms: {type: integer, format: int64}
        new_expires_at: {type: integer, format: int64}
        session_id: {type: string, description: The lock's lease. A change of the TTL can replace it.}
    Release:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string}
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
        request_id: {type: string}
        session_id: {type: string, description: "The lock's session, if that had a span. It asks whether the lock was still held."}
    Released:
      type: object
      properties:
        released: {type: boolean}
        holds: {type: integer, format: int32, description: The holds that remain.}
        held: {type: boolean, description: 'Whether the lock was held until this release or an earlier attempt of it. Only with session_id.'}
    ForceReleased:
      type: object
      properties:
        released: {type: boolean}
    Validate:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string}
        fencing_token: {type: integer, format: int64}
    Validated:
      type: object
      properties:
        valid: {type: boolean}
        holders: {type: array, items: {$ref: '#/components/schemas/Place'}, description: 'At most ten holders: that of the token, if it is valid, and the oldest others. With the token 1, all holders.'}
        holder_count: {type: integer, format: int32, description: The number of all holders.}
    ForceRelease:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string}
        fencing_token: {type: integer, format: int64}
        reason: {type: string, maxLength: 4096}
    Lock:
      type: object
      properties:
        lock_key: {type: string}
        holders: {type: array, items: {$ref: '#/components/schemas/Place'}}
        waiters: {type: array, items: {$ref: '#/components/schemas/Place'}}
        delayed_ms: {type: integer, format: int64}
        revision: {type: integer, format: int64}
        delayed_token: {type: integer, format: int64, description: The former holder whose lock delay or minimum hold is running. Force-release with this token lifts both.}
        minimum_hold: {type: boolean}
    List:
      type: object
      properties:
        locks: {type: array, items: {$ref: '#/components/schemas/Listed'}}
        cursor: {type: string}
        revision: {type: integer, format: int64}
    Listed:
      type: object
      properties:
        lock_key: {type: string}
        holders: {type: array, items: {$ref: '#/components/schemas/Place'}, description: 'The oldest holders, at most ten. If there are more, the holder parameter selects among them.'}
        holder_count: {type: integer, format: int32, description: The number of all holders.}
        waiters: {type: integer, format: int32}
        delayed_token: {type: integer, format: int64, description: The former holder whose lock delay or minimum hold is running. Force-release with this token lifts both.}
        minimum_hold: {type: boolean}
    Event:
      type: object
      properties:
        event: {type: string, enum: [queued, granted, released, expired, ended, left]}
        lock_key: {type: string}
        revision: {type: integer, format: int64}
        client_id: {type: string}
        holder_name: {type: string}
        value: {type: string, description: Never set in an event.}
        held_ms: {type: integer, format: int64, description: Never set in an event.}
        fencing_token: {type: integer, format: int64}
        session_id: {type: string}
        mode: {type: string, enum: [exclusive, shared]}
        permits: {type: integer, format: int32}
        of: {type: integer, format: int32}
        holds: {type: integer, format: int32}
        since_epoch_ms: {type: integer, format: int64}
        waited_ms: {type: integer, format: int64}
        remaining_ms: {type: integer, format: int64}
        minimum_remaining_ms: {type: integer, format: int64}
        metadata: {type: string}
        key: {type: string}
        reason: {type: string}
        age_ms: {type: integer, format: int64}
    OpenSession:
      type: object
      additionalProperties: false
      properties:
        client_id: {type: string}
        ttl_ms: {type: integer, format: int64, minimum: 1}
        lock_key: {type: string, description: Places the session on the shard of this lock. It can still hold any lock.}
    SessionID:
      type: object
      additionalProperties: false
      properties:
        session_id: {type: string}
    Session:
      type: object
      properties:
        session_id: {type: string}
        client_id: {type: string}
        ttl_ms: {type: integer, format: int64}
        expires_at_epoch_ms: {type: integer, format: int64}
        span: {$ref: '#/components/schemas/Span'}
    Span:
      type: object
      description: A new session can be reused for the locks whose name and a slash lie from start up to but excluding end. An empty end is unbounded.
      properties:
        start: {type: string, contentEncoding: base64}
        end: {type: string, contentEncoding: base64}
    CloseSession:
      type: object
      additionalProperties: false
      properties:
        session_id: {type: string}
        lift: {type: array, maxItems: 64, items: {$ref: '#/components/schemas/Lift'}, description: The locks whose minimum holds end too.}
    Lift:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string}
        after_token: {type: integer, format: int64, default: 0, description: Spares the minimum holds of the grants up to this token.}
    Renewals:
      type: object
      additionalProperties: false
      properties:
        renewals: {type: array, minItems: 1, maxItems: 256, items: {$ref: '#/components/schemas/Renewal'}}
    Renewal:
      type: object
      additionalProperties: false
      description: Give either session_id, or the fields of a lock.
      properties:
        session_id: {type: string}
        lock_key: {type: string}
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
    RenewalResults:
      type: object
      properties:
        results: {type: array, items: {$ref: '#/components/schemas/RenewalResult'}, description: In the order of the request.}
    RenewalResult:
      type: object
      description: The response that a single call would get.
      properties:
        status: {type: integer, format: int32}
        body: {oneOf: [{$ref: '#/components/schemas/Session'}, {$ref: '#/components/schemas/Renewed'}, {$ref: '#/components/schemas/Error'}]}
    Closed:
      type: object
      properties:
        closed: {type: boolean}
    Split:
      type: object
      additionalProperties: false
      description: Give at least one key. Each becomes the first key of a new shard.
      properties:
        keys: {type: array, items: {type: string}}
        keys_base64: {type: array, items: {type: string, contentEncoding: base64}}
    Merge:
      type: object
      additionalProperties: false
      description: Give the split point as either key or key_base64.
      properties:
        key: {type: string}
        key_base64: {type: string, contentEncoding: base64}
    Shards:
      type: object
      properties:
        shards: {type: array, items: {$ref: '#/components/schemas/Shard'}}
        reshard: {$ref: '#/components/schemas/Reshard'}
        stale: {type: boolean, description: The node could not confirm that its shard map is current.}
    Shard:
      type: object
      description: >-
        The shard owns the keys from start up to but excluding end. An empty bound is unbounded. The figures come
        from the responding node's replica, or from the leader's report if it has none. The rates cover the last ten seconds.
      properties:
        id: {type: integer, format: int64}
        start: {type: string, description: Omitted if the key is not valid UTF-8.}
        end: {type: string, description: Omitted if the key is not valid UTF-8.}
        start_base64: {type: string, contentEncoding: base64}
        end_base64: {type: string, contentEncoding: base64}
        leader: {$ref: '#/components/schemas/Replica', description: Omitted while the node knows no leader.}
        replicas: {type: array, items: {$ref: '#/components/schemas/Replica'}}
        keys: {type: integer, format: int64}
        bytes: {type: integer, format: int64, description: 'The logical size of keys, retained history and leases.'}
        writes_per_second: {type: number, format: double, description: 'Puts, deletes and ends of leases with keys, from the clients of all nodes. Lease grants and renewals do not count.'}
        reads_per_second: {type: number, format: double, description: Range reads that this node served or applied.}
        requests_per_second: {type: number, format: double, description: The sum of writes and reads.}
    Replica:
      type: object
      properties:
        member_id: {type: string, description: 'In hexadecimal, as etcdctl prints it.'}
        name: {type: string}
        learner: {type: boolean}
        joining: {type: boolean, description: A move is adding the replica.}
        leaving: {type: boolean, description: A move is removing the replica.}
    Reshard:
      type: object
      description: A running split or merge, which copies source shards into new target shards.
      properties:
        sources: {type: array, items: {type: integer, format: int64}}
        targets: {type: array, items: {type: integer, format: int64}}
        copied_bytes: {type: integer, format: int64}
        total_bytes: {type: integer, format: int64, description: An estimate.}
        throttled: {type: boolean, description: Writes to the sources are slowed down so that the copy catches up.}
    MoveRequest:
      type: object
      additionalProperties: false
      required: [shard, from, to]
      properties:
        shard: {type: integer, format: int64}
        from: {type: string, description: A node's name or hexadecimal member ID.}
        to: {type: string, description: A node's name or hexadecimal member ID.}
    DrainRequest:
      type: object
      additionalProperties: false
      required: [node]
      properties:
        node: {type: string, description: A name or a hexadecimal member ID.}
        cancel: {type: boolean, description: Let the node hold replicas again.}
    SetQuota:
      type: object
      description: Give either prefix or prefix_base64. Omitted limits keep their values.
      additionalProperties: false
      properties:
        prefix: {type: string}
        prefix_base64: {type: string}
        max_bytes: {type: integer, format: int64, description: 0 means no limit.}
        max_keys: {type: integer, format: int64, description: 0 means no limit.}
        max_writes_per_second: {type: integer, format: int64, description: 0 means no limit.}
        log_only: {type: boolean, description: Log the writes over a limit instead of rejecting them.}
    RemoveQuota:
      type: object
      description: Give either prefix or prefix_base64.
      additionalProperties: false
      properties:
        prefix: {type: string}
        prefix_base64: {type: string}
    GetUsage:
      type: object
      additionalProperties: false
      properties:
        prefix: {type: string}
        prefix_base64: {type: string}
        window_seconds: {type: integer, format: int64, description: 'How far back writes count: 3600 by default, at most 86400.'}
        limit: {type: integer, format: int64, description: 'Rows per ranking: 10 by default, at most 100.'}
        by_count: {type: boolean, description: Rank by count instead of bytes.}
        writes_only: {type: boolean, description: Skip the scan.}
    Usage:
      type: object
      properties:
        live: {$ref: '#/components/schemas/UsageRanking'}
        history: {$ref: '#/components/schemas/UsageRanking'}
        writes: {$ref: '#/components/schemas/UsageRanking'}
        users: {$ref: '#/components/schemas/UsageRanking'}
        window_seconds: {type: integer, format: int64, description: The longest period that a node's writes cover.}
        warnings: {type: array, items: {type: string}, description: What is missing or may be out of date.}
        splits: {type: array, items: {$ref: '#/components/schemas/SplitAdvice'}, description: 'Up to limit shards, busiest first. Empty with a prefix or writes_only.'}
    SplitAdvice:
      type: object
      description: Where to split a shard so as to divide its writes, or why no split helps. It has either key_base64 or reason.
      properties:
        shard: {type: integer, format: int64}
        key: {type: string, description: Omitted if it is not valid UTF-8.}
        key_base64: {type: string, contentEncoding: base64}
        reason: {type: string, description: 'Why there is no key. The text is for people, and may change.'}
        writes_per_second: {type: number, format: double, description: As in Shard. Omitted if no leader reports.}
    UsageRanking:
      type: object
      description: count and bytes include unlisted names.
      properties:
        rows: {type: array, items: {$ref: '#/components/schemas/UsageRow'}}
        count: {type: integer, format: int64}
        bytes: {type: integer, format: int64}
        estimated: {type: boolean, description: The figures are lower bounds.}
    UsageRow:
      type: object
      description: name is omitted if it is not valid UTF-8.
      properties:
        name: {type: string}
        name_base64: {type: string}
        count: {type: integer, format: int64}
        bytes: {type: integer, format: int64}
    Budgets:
      type: object
      properties:
        budgets: {type: array, items: {$ref: '#/components/schemas/Budget'}}
    Budget:
      type: object
      description: waits, waited_ms and refusals are totals since the node started.
      properties:
        name: {type: string}
        limit: {type: integer, format: int64, description: 'Bytes for a memory budget, otherwise a count.'}
        used: {type: integer, format: int64, description: Urgent calls can take it above the limit.}
        waiting: {type: integer, format: int64}
        waits: {type: integer, format: int64}
        waited_ms: {type: integer, format: int64}
        refusals: {type: integer, format: int64}
        heaviest: {type: array, items: {$ref: '#/components/schemas/BudgetClient'}, description: 'Up to five, heaviest first.'}
    BudgetClient:
      type: object
      description: user and address are both empty for the server's own work.
      properties:
        user: {type: string}
        address: {type: string, description: The remote address of the client's heaviest connection.}
        held: {type: integer, format: int64}
        waiting: {type: integer, format: int64}
    Check:
      type: object
      properties:
        ok: {type: boolean, description: There are no problems.}
        node: {type: string, description: The node that ran the check.}
        stale: {type: boolean, description: That node could not confirm the members and the shard map.}
        problems: {type: array, items: {$ref: '#/components/schemas/Finding'}}
        warnings: {type: array, items: {$ref: '#/components/schemas/Finding'}}
        members: {type: array, items: {$ref: '#/components/schemas/CheckedMember'}}
        backups_scheduled: {type: boolean, description: A member that responded has a backup destination.}
        backup_age_seconds: {type: integer, format: int64, description: Omitted if no such member has seen a verified backup.}
    Finding:
      type: object
      description: The texts are for people, and may change.
      properties:
        text: {type: string}
        remedy: {type: string}
    CheckedMember:
      type: object
      description: version and free_bytes are omitted if the member did not report them.
      properties:
        member_id: {type: string, description: Hexadecimal.}
        name: {type: string}
        zone: {type: string}
        responded: {type: boolean}
        version: {type: string}
        free_bytes: {type: integer, format: int64}
    Quotas:
      type: object
      properties:
        quotas: {type: array, items: {$ref: '#/components/schemas/Quota'}}
        stale: {type: boolean, description: The node could not confirm that it knows the latest quotas.}
    Quota:
      type: object
      description: prefix is omitted if it is not valid UTF-8.
      properties:
        prefix: {type: string}
        prefix_base64: {type: string}
        max_bytes: {type: integer, format: int64, description: 0 means no limit.}
        max_keys: {type: integer, format: int64, description: 0 means no limit.}
        max_writes_per_second: {type: integer, format: int64, description: 0 means no limit.}
        log_only: {type: boolean, description: Log the writes over a limit instead of rejecting them.}
        bytes: {type: integer, format: int64, description: The total length of the current keys and values.}
        keys: {type: integer, format: int64}
        writes_per_second: {type: number, format: double, description: 'Recent puts at all nodes, including rejected ones.'}
        incomplete: {type: boolean, description: A shard did not respond. Its last known usage is included.}
    PlacementSettings:
      type: object
      description: In a request, omitted settings keep their values, and 0 restores the default of a time or a threshold.
      additionalProperties: false
      properties:
        replication_factor: {type: integer, format: int32, description: 0 means that every node holds every shard.}
        system_voters: {type: integer, format: int32, description: The most members that vote in the system shard. 0 means that every member does.}
        preferred_leaders: {type: string, description: 'The zones and nodes that should lead all shards, best first, such as `node=n1,zone=east`. Empty means no preference.'}
        paused: {type: boolean, description: 'Placement starts no move, split or merge.'}
        auto_shard: {type: boolean, description: Placement splits and merges shards.}
        dead_after_seconds: {type: integer, format: int64, description: The silence after which a node's replicas are replaced.}
        window_seconds: {type: integer, format: int64, description: The period over which load is averaged.}
        split_writes_per_second: {type: integer, format: int64, description: The load from which a shard is split to use more nodes.}
        split_bytes: {type: integer, format: int64, description: The size of current data above which a shard is split.}
    Placement:
      type: object
      properties:
        settings: {$ref: '#/components/schemas/PlacementSettings'}
        driver: {type: string, description: The node whose view this is.}
        stale: {type: boolean, description: 'The responding node could not reach the node that runs placement, and gives its own view.'}
        nodes: {type: array, items: {$ref: '#/components/schemas/PlacementNode'}}
        shards: {type: integer, format: int32, description: The number of active shards.}
        under_replicated: {type: array, items: {type: integer, format: int64}, description: Shards with too few replicas on nodes that are up.}
        running: {type: array, items: {$ref: '#/components/schemas/PlacementStep'}}
        plan: {type: array, items: {$ref: '#/components/schemas/PlacementStep'}, description: 'The next steps, at most one per shard.'}
        hot: {type: array, items: {$ref: '#/components/schemas/HotSpot'}}
        warnings: {type: array, items: {type: string}, description: Problems that no step solves.}
        advice: {type: array, items: {type: string}, description: 'Why some nodes add no capacity, each with the change that helps.'}
        loads: {type: array, items: {$ref: '#/components/schemas/ShardLoad'}, description: The active shards in key order.}
    ShardLoad:
      type: object
      description: A shard's load over the last ten seconds. All fields but shard are omitted if no leader reports.
      properties:
        shard: {type: integer, format: int64}
        leader: {type: string}
        writes_per_second: {type: number, format: double, description: As in Shard.}
        write_latency_ms:
          type: number
          format: double
          description: >-
            The mean time from a write's arrival in the leader's queue until it is committed and starts to apply.
            Omitted if the shard is idle or its leader does not report it.
    PlacementNode:
      type: object
      properties:
        member_id: {type: string, description: In hexadecimal.}
        name: {type: string}
        zone: {type: string}
        state: {type: string, description: 'One of up, down and dead.'}
        role: {type: string, description: 'One of voter, learner, draining and leaving.'}
        standby: {type: boolean, description: The node has no vote in the system shard. Omitted if false.}
        copyset: {type: integer, format: int32, description: The node's group. Nodes with the same number hold the same shards.}
        replicas: {type: integer, format: int32}
        leaders: {type: integer, format: int32}
        bytes: {type: integer, format: int64}
        writes_per_second: {type: number, format: double}
        cpu_used_cores: {type: number, format: double, description: The mean of the last ten seconds. Omitted if the node is not up or does not report it.}
        cpu_limit_cores: {type: number, format: double, description: The lower of GOMAXPROCS and the container's limit. Omitted with cpu_used_cores.}
    PlacementStep:
      type: object
      properties:
        action: {type: string, description: 'One of move, add, drop, cancel, split and merge.'}
        shard: {type: integer, format: int64}
        from: {type: string, description: The node that loses a replica.}
        to: {type: string, description: The node that gains a replica.}
        key: {type: string, description: The key of a planned split or merge. Omitted if it is not valid UTF-8.}
        key_base64: {type: string, contentEncoding: base64}
        reason: {type: string}
        wait: {type: string, description: What the step waits for. Omitted if placement takes it now.}
    HotSpot:
      type: object
      description: A lock or key that takes so much of a loaded shard's writes that no split can help.
      properties:
        shard: {type: integer, format: int64}
        name: {type: string, description: Omitted if it is not valid UTF-8.}
        name_base64: {type: string, contentEncoding: base64}
        is_lock: {type: boolean}
        writes_per_second: {type: number, format: double, description: The load of the whole shard.}
    Error:
      type: object
      properties:
        error: {type: string}
        error_code: {type: string, description: A stable name of the error. docs/reference/lock-api.md lists them. Treat an unknown one by the HTTP status.}
        field: {type: string}
        deadlock:
          type: array
          items: {$ref: '#/components/schemas/Waiting'}
          description: >-
            The wait-for cycle, starting with the caller. Each client waits for the next, and the last for the caller.
    Waiting:
      type: object
      description: Fields about locks that the caller may not read are omitted.
      properties:
        client_id: {type: string}
        lock_key: {type: string, description: The lock that the client waits for.}
        fencing_token: {type: integer, format: int64}
        since_epoch_ms: {type: integer, format: int64}
        waited_ms: {type: integer, format: int64}
