package io.latchkey;

/**
 * The times at which a renewal that waits for a slot sends an extra attempt. It is used by one thread.
 *
 * <p>The client cannot tell which sessions share a shard, so no queue order could keep a healthy renewal ahead of
 * those for an unavailable shard. Each renewal has to try for itself.
 *
 * <p>A renewal starts at 25% of the TTL or earlier, so its turns are at 30%, 55% and 85%. The last follows an outage of
 * 55% and precedes the loss at 95%. Unless responses are slow, an extra attempt lasts only 10% of the TTL, because
 * thousands of stalled connections would delay the recovery from an outage.
 */
final class Turns {
    private final long start;
    private final long tenth;
    private long next;

    /** Times are in nanoseconds. */
    Turns(long start, long ttl) {
        this.start = start;
        tenth = ttl / 10;
        next = start + tenth / 2; // lets a short burst drain through the slots
    }

    /** Returns a schedule without turns. */
    static Turns none() {
        return new Turns(Long.MAX_VALUE, 0);
    }

    /** Reports whether a turn has come, and uses it up together with any that were missed. */
    boolean take(long now) {
        if (now < next) {
            return false;
        }
        long period = 3 * tenth;
        next = now + period - (now - start) % period;
        return true;
    }

    long next() {
        return next;
    }

    /** Returns the least time after which an extra attempt is aborted. */
    long patience() {
        return tenth;
    }
}
