package io.latchkey;

import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * Work under a grant whose end the client sees: the stage of withLockAsync, a leader's task, or the two callbacks of a
 * candidate's term.
 *
 * <p>Invariant: a request to stop does not end a block's lease. The code that runs the block closes the session after
 * the work has ended.
 */
final class Block {
    private static final long EXIT_POLL = 100 * Clock.MILLISECOND;
    private static final ThreadLocal<Block> CURRENT = new ThreadLocal<>();

    private final Session session;
    /** Null unless {@link #call} is running. */
    private volatile Thread thread;

    private Block(Session session) {
        this.session = session;
    }

    /** Passes a grant to a new block. If the grant is already lost, this releases it and throws. */
    static Block enter(Grant grant) {
        Block block = new Block(grant.session);
        grant.session.receive(block);
        grant.session.stopping.add(grant.session::warnAfterTtl);
        LeakWatch.start(grant, null);
        return block;
    }

    /** Reports whether the calling thread is inside a block of the client that has this transport. */
    static boolean surroundsCaller(Transport transport) {
        Block block = CURRENT.get();
        return block != null && block.session.transport == transport;
    }

    /** Runs the application's code on the calling thread, which is inside the block meanwhile. */
    <T> T call(Supplier<T> work) {
        CURRENT.set(this);
        thread = Thread.currentThread();
        try {
            return work.get();
        } finally {
            thread = null;
            CURRENT.remove();
        }
    }

    /**
     * Waits for a signal that follows the work, even on an interrupted thread. It does not wait for work that has
     * called System.exit, which never returns and waits for the shutdown hooks.
     *
     * @return false if the deadline has passed
     */
    boolean await(Signal done, long deadline) {
        while (!done.fired() && !exitsProcess()) {
            if (Clock.now() >= deadline) {
                return false;
            }
            done.await(Math.min(Clock.now() + EXIT_POLL, deadline));
        }
        return true;
    }

    /** Returns the error of a closing call that has given up its wait for this block. */
    LatchkeyException stillRunning() {
        return new LatchkeyException("the work under " + session.subject + " has not returned within the TTL;"
                + " the release follows when it does. Make the work stop when its grant is no longer held");
    }

    private boolean exitsProcess() {
        Thread running = thread;
        return running != null && Stream.of(running.getStackTrace())
                .anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown"));
    }
}
