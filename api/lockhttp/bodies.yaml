# The JSON bodies of the lock API, from which tools/jsongen generates Go types and OpenAPI schemas.
# A body has all fields of its message in api/latchkey/v1/locks.proto, so a new field needs no change here.
# After a change, run: go generate ./api/latchkey/v1

requests:
  - {schema: Acquire, message: AcquireRequest}
  - {schema: Renew, message: RenewRequest}
  - {schema: Release, message: ReleaseRequest}
  - {schema: Validate, message: ValidateRequest}
  - {schema: ForceRelease, message: ForceReleaseRequest}
  - {schema: OpenSession, message: OpenSessionRequest}
  - {schema: SessionID, message: RenewSessionRequest}
  - {schema: CloseSession, message: CloseSessionRequest}
  - {schema: Lift, message: Lift}

responses:
  - {schema: Grant, message: Grant}
  - {schema: Place, message: Place}
  - schema: Acquired
    message: AcquireResponse
    description: The fields of one Grant, or grants if the request had keys.
    except: [lock_key, position, holders, holder_count, delayed_ms, delayed_token, minimum_hold, former_holder]
    extras:
      - {after: acquired, embed: Grant}
  - schema: NotAcquired
    message: AcquireResponse
    description: The lock was not acquired within block_time_ms.
    except: [grants]
    extras:
      - {after: acquired, name: error_code, type: string, enum: [not_acquired]}
      - {after: lock_key, name: client_id, type: string}
  - {schema: Waiting, message: WaitingClient, finish: true}
  - schema: Renewed
    message: RenewResponse
    extras:
      - {name: renewed, type: boolean, value: true}
  - schema: Released
    message: ReleaseResponse
    extras:
      - {name: released, type: boolean, value: true}
  - schema: ForceReleased
    message: ForceReleaseResponse
    extras:
      - {name: released, type: boolean, value: true}
  - {schema: Validated, message: ValidateResponse}
  - {schema: Lock, message: Lock, finish: true}
  - {schema: List, message: ListResponse}
  - {schema: Listed, message: LockSummary}
  - {schema: Expiries, message: ListExpiriesResponse}
  - schema: Expiry
    message: Expiry
    description: A holder as of its expiry. The fields from client_id on are those of a Place.
  - schema: Event
    message: LockEvent
    description: A change to a lock's queue, with the fields of a Place. value and held_ms are never set.
    extras:
      - {after: event, name: lock_key, type: string}
      - {after: lock_key, name: revision, type: integer, format: int64}
  - schema: Session
    message: Session
    extras:
      - {after: session_id, name: client_id, type: string, omitempty: true}
  - schema: Span
    message: Span
    description: >-
      A new session can be reused for the locks whose name and a slash lie from start up to but excluding end.
      An empty end is unbounded.
  - schema: Closed
    message: CloseSessionResponse
    extras:
      - {name: closed, type: boolean, value: true}
