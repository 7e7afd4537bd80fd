package io.latchkey;

import java.time.Duration;
import java.util.Optional;

/**
 * Receives a client's events, for metrics and logs. See {@link LatchkeyClient.Builder#listener}.
 *
 * <p>The client makes one call at a time, after the event, on a thread that renews no lease. It drops events while
 * 8,192 are queued, so use {@link Grant#onLoss} to stop work. A grant of several locks has an event for each name.
 * A term as leader counts as a lock with the election's name.
 */
public interface LatchkeyListener {
    /** A lock was granted. Either {@link #released} or {@link #lost} follows, once. */
    default void acquired(String name, Duration waited) {
    }

    /** An acquire failed, was cancelled or timed out. The cause is empty if the lock stayed busy. */
    default void acquireFailed(String name, Duration waited, Optional<Throwable> cause) {
    }

    /** The grant was closed, or the work of {@code withLockAsync} or of a leader has ended. */
    default void released(String name, Duration held) {
    }

    /** A lock was lost, or reached its {@linkplain LockOptions#holdAtMost longest hold}. */
    default void lost(String name, Duration held, LockLostException cause) {
    }

    /** An attempt to renew a holder's or waiter's lease failed, or is overdue. The client retries. */
    default void renewalFailed(String name, LatchkeyException cause) {
    }

    /** The client now prefers the endpoint with this URL, or another address of its host name. */
    default void failedOver(String endpoint) {
    }
}
