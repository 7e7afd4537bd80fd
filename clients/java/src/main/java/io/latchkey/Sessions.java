package io.latchkey;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** The open sessions of a client. */
final class Sessions {
    /** Fires when the client starts to close. */
    final Signal closing = new Signal();
    final Cleanups cleanups;

    private final Transport transport;
    private final Set<Session> open = new HashSet<>();

    Sessions(Transport transport) {
        this.transport = transport;
        cleanups = new Cleanups(transport, closing);
    }

    /** Opens a session on the shard of the first name. If that fails, any session that it created expires unused. */
    CompletableFuture<Session> open(List<String> names, String subject, long ttl, Signal abort) {
        return transport.send(Request.openSession(names.get(0), ttl), abort, transport.timeout).thenApply(opened -> {
            Session session = new Session(transport, cleanups, names, subject, opened);
            synchronized (this) {
                closing.check();
                open.add(session);
            }
            session.closed.add(() -> remove(session));
            session.renewer.start();
            return session;
        });
    }

    /**
     * Tells all holders to stop, and waits for the blocks, the shortest holds and the releases. The wait has no effect
     * on any lock. The transport closes after the last session, which can be later.
     */
    void close() {
        closing.fire(LatchkeyException::closed);
        List<Session> all;
        synchronized (this) {
            all = List.copyOf(open);
        }
        all.forEach(Session::evict);
        closeTransportIfUnused();
        List<Block> running = Block.surroundsCaller(transport) ? List.of() : awaitBlocks(all);
        awaitReleases(all);
        transport.settle();
        Threads.flushLog();
        if (!running.isEmpty()) {
            throw running.get(0).stillRunning();
        }
    }

    /** Returns the blocks that still run after their longest TTL. They may be waiting for the caller. */
    private static List<Block> awaitBlocks(List<Session> all) {
        List<Session> held = all.stream().filter(session -> session.block() != null).toList();
        long deadline = Clock.now() + held.stream().mapToLong(session -> session.ttl).max().orElse(0);
        List<Block> running = new ArrayList<>();
        for (Session session : held) {
            if (!session.block().await(session.closing, deadline)) {
                running.add(session.block());
            }
        }
        return running;
    }

    private void awaitReleases(List<Session> all) {
        all.stream().filter(session -> session.block() == null || session.closing.fired())
                .forEach(Session::awaitShortestHold);
        // The margin lets a cleanup that gives up log its lock before the process exits.
        long deadline = Clock.now() + transport.timeout + Session.CLEANUP_WAIT;
        all.stream().filter(session -> session.closing.fired()).forEach(session -> session.closed.await(deadline));
    }

    private synchronized void remove(Session session) {
        open.remove(session);
        closeTransportIfUnused();
    }

    private synchronized void closeTransportIfUnused() {
        if (closing.fired() && open.isEmpty()) {
            transport.close();
        }
    }
}
