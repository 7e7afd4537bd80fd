openapi: 3.1.0
info:
  title: Latchkey's lock and shard API
  version: v1
  description: >-
    Locks with fencing tokens and shard administration, on the client port. docs/reference/lock-api.md and
    docs/operate/sharding.md explain each call. If authentication is enabled, send an auth token in the Authorization
    header. An administrative call then requires the root role, or read permission for all keys if it changes nothing.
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
        - {name: sort, in: query, schema: {type: string, enum: [wait, waiters]}, description: 'The longest wait or the most waiters first, instead of by name.'}
        - {name: holder, in: query, schema: {type: string}, description: 'Text in the client ID, name or metadata of a holder or former holder.'}
        - {name: values, in: query, schema: {type: boolean, default: false}, description: "Adds the start of each leader's value."}
        - {name: details, in: query, schema: {type: boolean, default: false}, description: 'Adds held_ms, at the cost of further reads.'}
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
        - {name: holder, in: query, schema: {type: string}, description: 'Text in the client ID, name, metadata or value of the holder.'}
        - {name: cursor, in: query, schema: {type: string}, description: The cursor from the previous page.}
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
      description: It requires read permission for all keys. It works without a quorum and while budgets are exhausted.
      responses:
        '200':
          description: All budgets.
          content: {application/json: {schema: {$ref: '#/components/schemas/Budgets'}}}
        default: {$ref: '#/components/responses/Failed'}
  /api/v1/check:
    get:
      operationId: checkCluster
      summary: Return the findings of latchkey check.
      description: It requires read permission for all keys, and works without a quorum. A node reuses each result for two seconds.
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
        long_wait_ms: {type: integer, format: int64, description: 'The wait after which monitoring reports a lock. -1 means never, and 0 the default.'}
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
        console: {$ref: '#/components/schemas/ConsoleRemedy'}
    ConsoleRemedy:
      type: object
      description: Replaces the remedy in the web console, and leads to one of its pages. Omitted if the remedy applies there too.
      properties:
        text: {type: string}
        page: {type: string, enum: [locks, expiries, shards, load, usage], description: Omitted if no page helps.}
        prefix: {type: string, description: Limits the locks or the expiries to the names that start with it.}
        lock: {type: string, description: The name of the lock to open.}
        node: {type: string, description: 'The member whose console has the page, if the page describes only one node.'}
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
        long_wait_ms: {type: integer, format: int64, description: 'The wait after which monitoring reports a lock. -1 means never, and 0 the default.'}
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
    # The rest is generated from api/latchkey/v1/locks.proto: go generate ./api/latchkey/v1
    Acquire:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string, maxLength: 1024, description: lock_key is the lock's name. Set either it or keys.}
        keys: {type: array, items: {type: string}, maxItems: 64, description: 'keys names up to 64 locks to acquire, all or none.'}
        mode: {type: string, enum: [exclusive, shared], description: mode is exclusive by default. Omit it for a semaphore.}
        permits: {type: integer, format: int32, minimum: 1, description: permits is the number of permits to take from a semaphore.}
        of: {type: integer, format: int32, minimum: 1, description: of is the semaphore's capacity.}
        client_id: {type: string, maxLength: 256, description: 'client_id is a random ID for one thread of work, which releases nothing while it waits. Acquires with the same client_id share the lock, and take part in deadlock detection. If it is empty, the request is a client of its own.'}
        request_id: {type: string, maxLength: 256, description: 'request_id makes the request idempotent within its client_id or session: a retry at any node gets the same hold. The server generates one if it is empty.'}
        lease_time_ms: {type: integer, format: int64, minimum: 1, description: lease_time_ms is how long the lock lasts without a renewal. It is rounded up to whole seconds and to the server's minimum TTL.}
        session_id: {type: string, description: session_id attaches the lock to a session instead of a lease of its own.}
        block_time_ms: {type: integer, format: int64, minimum: 0, default: 0, description: block_time_ms is the longest wait. 0 makes the request a try-lock.}
        lock_delay_ms: {type: integer, format: int64, minimum: 0, default: 0, description: lock_delay_ms keeps the lock unavailable for this long if its lease ends without a release.}
        metadata: {type: string, maxLength: 4096, description: metadata is stored with the queue entry.}
        keep_position: {type: boolean, default: false, description: 'keep_position keeps a waiter in the queue for a retry if its call is cancelled, or fails by a timeout, an overload or an expired login. Without a retry, the entry is removed after five seconds. It requires request_id, and client_id or session_id.'}
        skip_renewal: {type: boolean, default: false, description: 'skip_renewal grants a free lock without renewing its session, which saves a round trip. Such a grant has no lease_time_ms or expires_at_epoch_ms, and is valid only as long as the client''s own last renewal guarantees. It requires session_id.'}
        hold_at_least_ms: {type: integer, format: int64, minimum: 0, default: 0, description: 'hold_at_least_ms keeps the lock unavailable for this long after the grant, however the holder ends.'}
        defer_minimum: {type: boolean, default: false, description: 'defer_minimum only reserves hold_at_least_ms. A retry without it starts the minimum. It requires request_id, and client_id or session_id.'}
        holder_name: {type: string, maxLength: 256, description: 'holder_name tells operators where the request comes from, such as "HOST:PID". Unlike client_id, it has no effect on locking, so requests may share it.'}
        sole_lock: {type: boolean, default: false, description: 'sole_lock lets a client reuse a session that has a span. The request fails as session_busy (FailedPrecondition) if the session has another queue entry, or is not on the lock''s shard. It requires session_id and request_id, and excludes keys, hold_at_least_ms and candidate_value.'}
        candidate_value: {type: string, description: 'candidate_value campaigns in an election of etcd''s recipes, with this value. The entry stays queued until it is released or its session ends, even if the call fails. It requires session_id, and excludes keys, client_id, a shared mode, permits, metadata and hold_at_least_ms.'}
        standby: {type: boolean, default: false, description: 'standby says that a long wait is expected, as for a spare instance of a leader. Alerts and the order by wait then ignore the request. It has no effect on locking.'}
    Renew:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string}
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
        extend_time_ms: {type: integer, format: int64, minimum: 1, description: 'extend_time_ms is the new TTL, counted from now. Omit it to keep the current TTL. It must not exceed the TTL of a session.'}
    Release:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string}
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
        request_id: {type: string, description: 'request_id selects the hold to release. If it is empty, the newest hold is released.'}
        session_id: {type: string, description: 'session_id asks whether the lock was still held. It is the lock''s session, which must have had a span.'}
    Validate:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string}
        fencing_token: {type: integer, format: int64, description: 'fencing_token is the token to check. Pass 1, which no holder has, to list all holders.'}
    ForceRelease:
      type: object
      additionalProperties: false
      properties:
        lock_key: {type: string}
        fencing_token: {type: integer, format: int64}
        reason: {type: string, maxLength: 4096}
    OpenSession:
      type: object
      additionalProperties: false
      properties:
        client_id: {type: string, description: client_id is not stored. Each acquire names its own client.}
        ttl_ms: {type: integer, format: int64, minimum: 1}
        lock_key: {type: string, description: 'lock_key, if set, places the session on the shard of that lock, which makes acquiring it cheaper. The session can still hold any lock.'}
    SessionID:
      type: object
      additionalProperties: false
      properties:
        session_id: {type: string}
    CloseSession:
      type: object
      additionalProperties: false
      properties:
        session_id: {type: string}
        lift: {type: array, items: {$ref: '#/components/schemas/Lift'}, maxItems: 64, description: lift names up to 64 locks whose acquires have failed. The call also ends their minimum holds.}
    Lift:
      type: object
      description: Lift selects the minimum holds that a session has started on one lock.
      additionalProperties: false
      properties:
        lock_key: {type: string}
        after_token: {type: integer, format: int64, default: 0, description: 'after_token spares the grants up to this token, which the program has received.'}
    Grant:
      type: object
      description: Grant is an acquired lock.
      properties:
        lock_key: {type: string}
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
        session_id: {type: string, description: 'session_id is the lock''s lease: the request''s session or the lock''s own lease.'}
        lease_time_ms: {type: integer, format: int64, description: lease_time_ms is the TTL of that lease.}
        expires_at_epoch_ms: {type: integer, format: int64, description: 'expires_at_epoch_ms is the earliest expiry without a renewal, on the server''s clock. It is informational.'}
        holds: {type: integer, format: int32, description: holds is the reentrancy count.}
        request_id: {type: string, description: request_id identifies this hold. Send it with the release to make that idempotent.}
        hold_at_least_ms: {type: integer, format: int64, description: 'hold_at_least_ms is the minimum hold that this grant has started, or 0.'}
    Place:
      type: object
      description: 'Place is a queue entry: a holder or a waiter.'
      properties:
        client_id: {type: string}
        holder_name: {type: string}
        fencing_token: {type: integer, format: int64}
        session_id: {type: string}
        mode: {type: string, enum: [exclusive, shared]}
        permits: {type: integer, format: int32}
        of: {type: integer, format: int32}
        holds: {type: integer, format: int32}
        since_epoch_ms: {type: integer, format: int64, description: since_epoch_ms is the time of the request on the receiving node's clock. It is 0 for entries of etcd's recipes.}
        waited_ms: {type: integer, format: int64, description: 'waited_ms is the time since the request. It is 0 for entries of etcd''s recipes, unless details supply it.'}
        waited_at_least_ms: {type: integer, format: int64, description: 'waited_at_least_ms is a lower bound that replaces waited_ms if details cannot supply that, as after a restart of the node.'}
        held_ms: {type: integer, format: int64, description: 'held_ms is how long a holder has had the lock, to within a second or 1%. It is set only with details. It is absent if the node does not know, as after a restart or a compaction, and from the ninth holder on. The time is then at least held_at_least_ms, and at most waited_ms unless that is 0.'}
        held_at_least_ms: {type: integer, format: int64, description: 'held_at_least_ms is set only with details, and only if held_ms is absent.'}
        standby: {type: boolean, description: 'standby marks an election''s candidate, or an entry that was requested with standby. Only Get, List and ListExpiries set it for a candidate.'}
        remaining_ms: {type: integer, format: int64, description: 'remaining_ms is the lease''s remaining time, rounded down to seconds. Only Get sets it, for holders.'}
        minimum_remaining_ms: {type: integer, format: int64, description: 'minimum_remaining_ms is like remaining_ms, for the holder''s minimum hold.'}
        metadata: {type: string}
        value: {type: string, description: 'value is the start of a value that etcd''s API wrote, such as an election candidate''s. It is set only with details, or with values in a list.'}
        key: {type: string, description: key is the entry's key in the store.}
    Acquired:
      type: object
      description: The fields of one Grant, or grants if the request had keys.
      properties:
        acquired: {type: boolean}
        lock_key: {type: string}
        client_id: {type: string}
        fencing_token: {type: integer, format: int64}
        session_id: {type: string, description: 'session_id is the lock''s lease: the request''s session or the lock''s own lease.'}
        lease_time_ms: {type: integer, format: int64, description: lease_time_ms is the TTL of that lease.}
        expires_at_epoch_ms: {type: integer, format: int64, description: 'expires_at_epoch_ms is the earliest expiry without a renewal, on the server''s clock. It is informational.'}
        holds: {type: integer, format: int32, description: holds is the reentrancy count.}
        request_id: {type: string, description: request_id identifies this hold. Send it with the release to make that idempotent.}
        hold_at_least_ms: {type: integer, format: int64, description: 'hold_at_least_ms is the minimum hold that this grant has started, or 0.'}
        grants: {type: array, items: {$ref: '#/components/schemas/Grant'}, description: 'grants has one element per requested lock, sorted by name. It is empty unless acquired is true.'}
        revision: {type: integer, format: int64, description: revision is the store revision that the response describes.}
    NotAcquired:
      type: object
      description: The lock was not acquired within block_time_ms.
      properties:
        acquired: {type: boolean}
        error_code: {type: string, enum: [not_acquired]}
        lock_key: {type: string, description: lock_key is the unavailable lock.}
        client_id: {type: string}
        position: {type: integer, format: int32, description: 'position is the number of entries ahead of the caller, including holders.'}
        holders: {type: array, items: {$ref: '#/components/schemas/Place'}, description: 'holders are the oldest holders, at most ten.'}
        holder_count: {type: integer, format: int32, description: holder_count is the number of all holders.}
        revision: {type: integer, format: int64, description: revision is the store revision that the response describes.}
        delayed_ms: {type: integer, format: int64, description: 'delayed_ms is the remaining time of a lock delay, or of a minimum hold whose holder has ended, in whole seconds.'}
        delayed_token: {type: integer, format: int64, description: delayed_token is the token of the former holder whose lock delay or minimum hold is running. A force-release with this token lifts both.}
        minimum_hold: {type: boolean, description: minimum_hold is set if that holder's minimum hold is running.}
        former_holder: {$ref: '#/components/schemas/Place', description: 'former_holder describes the holder of delayed_token, without its session. It is absent if a node of release 1.3 granted the lock.'}
    Waiting:
      type: object
      description: WaitingClient is a client in a deadlock. If the caller may not read its lock, only client_id is set. That is empty too if the caller may not read the previous lock of the cycle either.
      properties:
        client_id: {type: string}
        lock_key: {type: string, description: lock_key is the lock that the client waits for.}
        fencing_token: {type: integer, format: int64, description: fencing_token identifies its queue entry.}
        since_epoch_ms: {type: integer, format: int64, description: since_epoch_ms is the time of its request on the receiving node's clock.}
        waited_ms: {type: integer, format: int64, description: waited_ms is the time since its request.}
    Renewed:
      type: object
      properties:
        renewed: {type: boolean}
        lease_time_ms: {type: integer, format: int64}
        new_expires_at: {type: integer, format: int64}
        session_id: {type: string, description: session_id is the lock's lease. A change of the TTL can replace it.}
    Released:
      type: object
      properties:
        released: {type: boolean}
        holds: {type: integer, format: int32, description: holds is the number of holds that remain. At 0 the client no longer holds the lock.}
        held: {type: boolean, description: held is set if the request has session_id. It says whether the lock was held until this release or an earlier attempt of it.}
    ForceReleased:
      type: object
      properties:
        released: {type: boolean}
    Validated:
      type: object
      properties:
        valid: {type: boolean}
        holders: {type: array, items: {$ref: '#/components/schemas/Place'}, description: 'holders has at most ten holders: that of the token, if it is valid, and the oldest others. With the token 1, it has all holders.'}
        holder_count: {type: integer, format: int32, description: holder_count is the number of all holders.}
    Lock:
      type: object
      properties:
        lock_key: {type: string}
        holders: {type: array, items: {$ref: '#/components/schemas/Place'}}
        waiters: {type: array, items: {$ref: '#/components/schemas/Place'}, description: waiters are in queue order.}
        delayed_ms: {type: integer, format: int64, description: 'delayed_ms is the remaining time of a lock delay, or of a minimum hold whose holder has ended, in whole seconds.'}
        revision: {type: integer, format: int64}
        delayed_token: {type: integer, format: int64, description: delayed_token is the token of the former holder whose lock delay or minimum hold is running. A force-release with this token lifts both.}
        minimum_hold: {type: boolean, description: minimum_hold is set if that holder's minimum hold is running.}
        former_holder: {$ref: '#/components/schemas/Place', description: 'former_holder describes the holder of delayed_token, without its session. It is absent if a node of release 1.3 granted the lock.'}
    List:
      type: object
      properties:
        locks: {type: array, items: {$ref: '#/components/schemas/Listed'}}
        cursor: {type: string, description: cursor is empty on the last page.}
        revision: {type: integer, format: int64}
        by_wait: {type: boolean, description: by_wait confirms that order. A node of release 1.3 ignores the request's by_wait.}
    Listed:
      type: object
      properties:
        lock_key: {type: string}
        holders: {type: array, items: {$ref: '#/components/schemas/Place'}, description: 'holders are the oldest holders, at most ten. If there are more, the request''s holder selects among them.'}
        holder_count: {type: integer, format: int32, description: holder_count is the number of all holders.}
        waiters: {type: integer, format: int32}
        standbys: {type: integer, format: int32, description: 'standbys is how many of the waiters are standbys, whose wait is no fault.'}
        longest_wait_ms: {type: integer, format: int64, description: longest_wait_ms is how long the oldest waiter that is not a standby has waited. It is absent if there is no such waiter.}
        longest_wait_is_lower_bound: {type: boolean, description: 'longest_wait_is_lower_bound is set if that waiter may have waited longer, as after a restart of the node.'}
        delayed_token: {type: integer, format: int64, description: delayed_token is the token of the former holder whose lock delay or minimum hold is running. A force-release with this token lifts both.}
        minimum_hold: {type: boolean, description: minimum_hold is set if that holder's minimum hold is running.}
        former_holder: {$ref: '#/components/schemas/Place', description: 'former_holder describes the holder of delayed_token, without its session. It is absent if a node of release 1.3 granted the lock.'}
    Expiries:
      type: object
      properties:
        expiries: {type: array, items: {$ref: '#/components/schemas/Expiry'}}
        more: {type: boolean, description: more is set if older expiries were left out.}
        cursor: {type: string, description: cursor selects those older expiries. It is empty on the last page.}
        silent_nodes: {type: integer, format: int32, description: 'silent_nodes counts the nodes that did not respond, whose expiries may be missing.'}
        complete_ms: {type: integer, format: int64, description: 'Expiries that are older than complete_ms may be missing, because a node has restarted or run out of room.'}
    Expiry:
      type: object
      description: A holder as of its expiry. The fields from client_id on are those of a Place.
      properties:
        lock_key: {type: string}
        age_ms: {type: integer, format: int64, description: age_ms is the time since the expiry.}
        revision: {type: integer, format: int64, description: revision deleted the entry.}
        client_id: {type: string}
        holder_name: {type: string}
        fencing_token: {type: integer, format: int64}
        session_id: {type: string}
        mode: {type: string, enum: [exclusive, shared]}
        permits: {type: integer, format: int32}
        of: {type: integer, format: int32}
        holds: {type: integer, format: int32}
        since_epoch_ms: {type: integer, format: int64, description: since_epoch_ms is the time of the request on the receiving node's clock. It is 0 for entries of etcd's recipes.}
        waited_ms: {type: integer, format: int64, description: 'waited_ms is the time since the request. It is 0 for entries of etcd''s recipes, unless details supply it.'}
        waited_at_least_ms: {type: integer, format: int64, description: 'waited_at_least_ms is a lower bound that replaces waited_ms if details cannot supply that, as after a restart of the node.'}
        held_ms: {type: integer, format: int64, description: 'held_ms is how long a holder has had the lock, to within a second or 1%. It is set only with details. It is absent if the node does not know, as after a restart or a compaction, and from the ninth holder on. The time is then at least held_at_least_ms, and at most waited_ms unless that is 0.'}
        held_at_least_ms: {type: integer, format: int64, description: 'held_at_least_ms is set only with details, and only if held_ms is absent.'}
        standby: {type: boolean, description: 'standby marks an election''s candidate, or an entry that was requested with standby. Only Get, List and ListExpiries set it for a candidate.'}
        remaining_ms: {type: integer, format: int64, description: 'remaining_ms is the lease''s remaining time, rounded down to seconds. Only Get sets it, for holders.'}
        minimum_remaining_ms: {type: integer, format: int64, description: 'minimum_remaining_ms is like remaining_ms, for the holder''s minimum hold.'}
        metadata: {type: string}
        value: {type: string, description: 'value is the start of a value that etcd''s API wrote, such as an election candidate''s. It is set only with details, or with values in a list.'}
        key: {type: string, description: key is the entry's key in the store.}
    Event:
      type: object
      description: A change to a lock's queue, with the fields of a Place. value and held_ms are never set.
      properties:
        event: {type: string, enum: [queued, granted, released, expired, left, ended]}
        lock_key: {type: string}
        revision: {type: integer, format: int64}
        client_id: {type: string}
        holder_name: {type: string}
        fencing_token: {type: integer, format: int64}
        session_id: {type: string}
        mode: {type: string, enum: [exclusive, shared]}
        permits: {type: integer, format: int32}
        of: {type: integer, format: int32}
        holds: {type: integer, format: int32}
        since_epoch_ms: {type: integer, format: int64, description: since_epoch_ms is the time of the request on the receiving node's clock. It is 0 for entries of etcd's recipes.}
        waited_ms: {type: integer, format: int64, description: 'waited_ms is the time since the request. It is 0 for entries of etcd''s recipes, unless details supply it.'}
        waited_at_least_ms: {type: integer, format: int64, description: 'waited_at_least_ms is a lower bound that replaces waited_ms if details cannot supply that, as after a restart of the node.'}
        held_ms: {type: integer, format: int64, description: 'held_ms is how long a holder has had the lock, to within a second or 1%. It is set only with details. It is absent if the node does not know, as after a restart or a compaction, and from the ninth holder on. The time is then at least held_at_least_ms, and at most waited_ms unless that is 0.'}
        held_at_least_ms: {type: integer, format: int64, description: 'held_at_least_ms is set only with details, and only if held_ms is absent.'}
        standby: {type: boolean, description: 'standby marks an election''s candidate, or an entry that was requested with standby. Only Get, List and ListExpiries set it for a candidate.'}
        remaining_ms: {type: integer, format: int64, description: 'remaining_ms is the lease''s remaining time, rounded down to seconds. Only Get sets it, for holders.'}
        minimum_remaining_ms: {type: integer, format: int64, description: 'minimum_remaining_ms is like remaining_ms, for the holder''s minimum hold.'}
        metadata: {type: string}
        value: {type: string, description: 'value is the start of a value that etcd''s API wrote, such as an election candidate''s. It is set only with details, or with values in a list.'}
        key: {type: string, description: key is the entry's key in the store.}
        reason: {type: string, description: reason is the reason given for a force-release.}
        age_ms: {type: integer, format: int64, description: 'age_ms is the time since this node saw the event''s revision, to within a second or 1%. It is set only in a watch that starts at a given revision, and not for revisions from a time when the node was down, paused or without a leader.'}
    Session:
      type: object
      properties:
        session_id: {type: string}
        client_id: {type: string}
        ttl_ms: {type: integer, format: int64}
        expires_at_epoch_ms: {type: integer, format: int64}
        span: {$ref: '#/components/schemas/Span', description: 'span is set by OpenSession with lock_key, if the session can be reused. It can then serve, one at a time and with sole_lock, the locks whose name and a slash lie in the span.'}
    Span:
      type: object
      description: A new session can be reused for the locks whose name and a slash lie from start up to but excluding end. An empty end is unbounded.
      properties:
        start: {type: string, contentEncoding: base64}
        end: {type: string, contentEncoding: base64}
    Closed:
      type: object
      properties:
        closed: {type: boolean}
