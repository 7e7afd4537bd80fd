"""Why a holder no longer has its lock. The texts appear in LockLost, and None stands for an expiry."""

from collections.abc import Callable

from ._errors import Cause, HoldLimitReached, LockLost

# The program has ended the hold, or has never received the grant.
RELEASED = "it was released"
ABANDONED = "its with statement was interrupted"
FAILED = "the acquire failed"
INTERRUPTED = "the acquire was interrupted"

# The holder is told to stop, and the lease lasts.
CLOSED = "the client was closed"
RESIGNING = "the candidate is resigning"
LOOP_ENDED = "its event loop has shut down"
JOBS_LEFT = "its block has ended before its jobs"
JOBS_UNKNOWN = "its interrupted block may have left a job running, which this event loop hides"

# A lock is lost.
TAKEN = "it was force-released, or its lease ended"
LEASE_GONE = "its lease ended"
UNDIAGNOSED = "its lease ended or it was force-released; the cluster did not tell in time which"
HOLD_LIMIT = "it was held for hold_at_most"

STOPS = (CLOSED, RESIGNING, LOOP_ENDED, JOBS_LEFT, JOBS_UNKNOWN)
LOSSES = (None, TAKEN, LEASE_GONE, UNDIAGNOSED, HOLD_LIMIT)

CAUSES: dict[str | None, Cause] = {
    **dict.fromkeys(STOPS, "closed"),
    None: "expired",
    LEASE_GONE: "expired",
    UNDIAGNOSED: "expired",
    TAKEN: "taken",
    HOLD_LIMIT: "hold_limit",
}


def loss_error(label: str, reason: str | None, granted: bool, explain_expiry: Callable[[], str]) -> LockLost:
    kind = HoldLimitReached if reason == HOLD_LIMIT else LockLost
    if reason in STOPS and granted:
        error = kind(f"the holder of {label} was told to stop: {reason}")
    else:
        error = kind(f"{label} is not held: {reason or explain_expiry()}")
    error.cause = CAUSES.get(reason)
    return error
