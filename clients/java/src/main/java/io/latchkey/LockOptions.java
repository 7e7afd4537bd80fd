package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.List;
import java.util.Objects;

/** How to hold a lock. It is immutable: each method returns a changed copy. */
public final class LockOptions {
    final long ttl;
    /** Null for the default. */
    final String clientId;
    final Bounds bounds;
    private final boolean shared;
    private final int permits;
    /** Zero unless the lock is a semaphore. */
    private final int capacity;
    private final String metadata;

    /** The shortest and the longest hold, in nanoseconds. */
    record Bounds(long least, long most) {
        static final Bounds NONE = new Bounds(0, Clock.FOREVER);

        Bounds {
            if (least > most) {
                throw new IllegalArgumentException("holdAtLeast (" + Duration.ofNanos(least)
                        + ") must not exceed holdAtMost (" + Duration.ofNanos(most) + ")");
            }
        }

        long leastMillis() {
            return (least + Clock.MILLISECOND - 1) / Clock.MILLISECOND;
        }
    }

    private LockOptions(long ttl, String clientId, boolean shared, int permits, int capacity, String metadata,
            Bounds bounds) {
        if (shared && capacity > 0) {
            throw new IllegalArgumentException("shared and permits cannot be combined");
        }
        this.ttl = ttl;
        this.clientId = clientId;
        this.shared = shared;
        this.permits = permits;
        this.capacity = capacity;
        this.metadata = metadata;
        this.bounds = bounds;
    }

    /**
     * Returns the options of an exclusive lock that outlives its last renewal by {@code ttl}. The server rounds the
     * TTL up to whole seconds and to its minimum.
     */
    public static LockOptions ttl(Duration ttl) {
        return new LockOptions(positive(ttl, "ttl"), null, false, 0, 0, "", Bounds.NONE);
    }

    /** Holds the lock together with other shared holders. */
    public LockOptions shared() {
        return new LockOptions(ttl, clientId, true, permits, capacity, metadata, bounds);
    }

    /** Takes {@code count} permits from a semaphore. All clients must pass the same capacity. */
    public LockOptions permits(int count, int semaphoreCapacity) {
        if (count < 1 || count > semaphoreCapacity) {
            throw new IllegalArgumentException(
                    "permits must be from 1 to the capacity (" + semaphoreCapacity + "), but is " + count);
        }
        return new LockOptions(ttl, clientId, shared, count, semaphoreCapacity, metadata, bounds);
    }

    /** Names one thread of work, and enables deadlock detection. By default each acquire has an ID of its own. */
    public LockOptions clientId(String id) {
        return new LockOptions(ttl, Json.checkName(id, "clientId"), shared, permits, capacity, metadata, bounds);
    }

    /** Sets text that is shown with the holder. */
    public LockOptions metadata(String text) {
        return new LockOptions(ttl, clientId, shared, permits, capacity, Json.checkText(text, "metadata"), bounds);
    }

    /**
     * Gives up the lock this long after the grant. The holder first sees a loss, for which
     * {@link LockLostException#holdLimitReached} is true.
     */
    public LockOptions holdAtMost(Duration duration) {
        Bounds changed = new Bounds(bounds.least(), positive(duration, "holdAtMost"));
        return new LockOptions(ttl, clientId, shared, permits, capacity, metadata, changed);
    }

    /**
     * Keeps the lock unavailable for this long after the grant, however its holder ends. If the duration exceeds
     * 365 days, closing the grant or the client waits for the remainder.
     */
    public LockOptions holdAtLeast(Duration duration) {
        if (Objects.requireNonNull(duration, "holdAtLeast").isNegative()) {
            throw new IllegalArgumentException("holdAtLeast must not be negative, but is " + duration);
        }
        Bounds changed = new Bounds(Clock.nanos(duration), bounds.most());
        return new LockOptions(ttl, clientId, shared, permits, capacity, metadata, changed);
    }

    /** Returns the mode and permits of a queue entry. */
    static LockOptions modeOf(JsonNode entry) {
        int of = entry.path("of").asInt();
        return new LockOptions(0, null, of == 0 && entry.path("mode").asText().equals("shared"),
                entry.path("permits").asInt(), of, "", Bounds.NONE);
    }

    static long positive(Duration duration, String what) {
        long nanos = Clock.nanos(Objects.requireNonNull(duration, what));
        if (nanos == 0) {
            throw new IllegalArgumentException(what + " must be positive, but is " + duration);
        }
        return nanos;
    }

    /** Reports whether a request with these options can hold a lock together with all these holders. */
    boolean fitsWith(List<LockOptions> holders) {
        if (capacity == 0) {
            return holders.stream().allMatch(holder -> shared && holder.shared);
        }
        return holders.stream().allMatch(holder -> holder.capacity == capacity)
                && holders.stream().mapToLong(holder -> holder.permits).sum() + permits <= capacity;
    }

    ObjectNode toJson() {
        ObjectNode json = Json.object().put("metadata", metadata);
        if (bounds.least() > 0) {
            json.put(Request.MINIMUM, bounds.leastMillis());
        }
        if (capacity > 0) {
            return json.put("permits", permits).put("of", capacity);
        }
        return json.put("mode", shared ? "shared" : "exclusive");
    }
}
