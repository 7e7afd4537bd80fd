package io.latchkey;

import java.util.function.Consumer;

/** A request that is repeated at the next target until any attempt gets a definite response. */
final class Hedge extends Attempts {
    /** The time without a response until the request is repeated: at first, and at most. */
    static final long DELAY = 250 * Clock.MILLISECOND;
    private static final long MAX_DELAY = 2 * Clock.SECOND;

    private final Request request;
    private final Transport.Lane lane;
    private final long limit;
    private final long deadline;
    private Turns turns = Turns.none();
    private Consumer<LatchkeyException> onFailure = failure -> { };
    private long maxDelay = MAX_DELAY;
    private long delay = DELAY;
    private Slots slots;
    /** The last attempt with a slot. */
    private Attempt newest;
    /** The last attempt without a slot, and the time to abort it. */
    private Attempt extra;
    private long abortAt;
    /** Whether the next attempt waits only for a slot. Otherwise it is due at {@code next}. */
    private boolean due = true;
    private long next;
    private String lastCode;

    Hedge(Transport transport, Request request, Signal abort, Transport.Lane lane, long limit) {
        super(transport, abort);
        this.request = request;
        this.lane = lane;
        this.limit = limit;
        deadline = Clock.now() + limit;
        abortAt = deadline;
        slots = lane.first();
    }

    /** Repeats the request often enough to use a gap in an outage, and reports each failed attempt. */
    Hedge renewing(long ttl, Consumer<LatchkeyException> failed) {
        turns = new Turns(Clock.now(), ttl);
        maxDelay = Math.min(ttl / 20, MAX_DELAY);
        delay = Math.min(delay, maxDelay);
        onFailure = failed;
        return this;
    }

    @Override
    long step(Attempt done, long now) {
        if (done != null && done.response != null) {
            if (!done.pooled) {
                transport.failOver(done.target);
            }
            return finish(done.response);
        }
        if (done != null) {
            lastCode = done.rejection == null ? null : done.rejection.code;
            onFailure.accept(new UnavailableException(transport.lastFailure(), lastCode));
        }
        if (now >= deadline) {
            throw transport.unavailable(limit, lastCode);
        }
        if (now >= abortAt && done == null) {
            abort(extra);
            abortAt = deadline;
        }
        schedule(done, now);
        if (due && slots.take(this)) {
            newest = startAfter(newest);
            next = newest.started + delay;
            due = false;
        } else if (due && turns.take(now)) {
            abort(extra);
            extra = startAfter(extra == null ? newest : extra);
            abortAt = Math.min(extra.started + turns.patience(), deadline);
        }
        return Math.min(due ? turns.next() : next, abortAt);
    }

    @Override
    void cleanUp() {
        slots.release(this);
    }

    private void schedule(Attempt done, long now) {
        if (done != null && done.refused() && lane != transport.renewals) {
            slots.release(this); // one tenant's quota must not delay other requests
            next = now + backoff(done.rejection);
            due = false;
        } else if (!due && done == newest) {
            next = Math.min(next, now + backoff(Math.min(Transport.MAX_RETRY_PAUSE, maxDelay)));
        } else if (!due && now >= next) {
            if (now - newest.started >= delay) {
                delay = Math.min(delay * 3 / 2, maxDelay);
            }
            slots.release(this);
            slots = lane.repeats();
            due = true;
        }
    }

    /** Starts a first attempt if there is no previous one, or else a repeat at the next target. */
    private Attempt startAfter(Attempt previous) {
        int target = previous == null ? transport.preferred() : transport.after(previous.target);
        return start(target, request, previous == null);
    }
}
