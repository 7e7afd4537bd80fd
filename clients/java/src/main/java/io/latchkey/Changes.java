package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/**
 * Tells one thread when to read some keys again.
 *
 * <p>A watch only shortens the wait. The reader also polls, because a proxy can buffer the watch and its connection
 * can die silently.
 */
final class Changes implements AutoCloseable {
    private static final long POLL_INTERVAL = Clock.SECOND;
    private static final long WATCH_LIFETIME = 10 * Clock.SECOND;

    private final Transport transport;
    private final Signal abort;
    private final Semaphore events = new Semaphore(0);
    private final Runnable waker = events::release;
    /** Aborts the watch. */
    private Signal watch = new Signal();
    /** Null if the watch needs to be replaced. */
    private ObjectNode watched;
    private long started;

    Changes(Transport transport, Signal abort) {
        this.transport = transport;
        this.abort = abort;
        abort.add(waker);
    }

    /** Returns when the keys may have changed since a range response. */
    void await(ObjectNode keys, JsonNode read) throws InterruptedException {
        if (!keys.equals(watched) || Clock.now() - started > WATCH_LIFETIME) {
            stopWatch();
            ObjectNode request = Json.object();
            request.putObject("create_request").put("start_revision", read.at("/header/revision").asLong() + 1)
                    .setAll(keys);
            Signal stop = new Signal();
            Loop.execute(() -> transport.watch(Request.watch(request), stop).thenAccept(changed -> {
                if (changed) {
                    events.release();
                }
            }));
            watch = stop;
            watched = keys;
            started = Clock.now();
        }
        if (events.tryAcquire(Pacing.later(POLL_INTERVAL), TimeUnit.NANOSECONDS)) {
            watched = null;
        }
        abort.check();
    }

    @Override
    public void close() {
        abort.remove(waker);
        stopWatch();
    }

    private void stopWatch() {
        Signal stop = watch;
        Loop.execute(() -> stop.fire(LatchkeyException::cancelled));
    }
}
