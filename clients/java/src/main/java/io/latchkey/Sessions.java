package io.latchkey;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/** The sessions of a client. Only {@link #close} can be called off the loop. */
final class Sessions {
    static final int MAX_LIFTS = 10_000;

    /** Fires when the client starts to close. */
    final Signal closing = new Signal();
    final Transport transport;
    final ReuseCheck reuseCheck;

    private final Set<Session> open = new HashSet<>();
    /** Invariant: they belong to the trusted cluster, or name none. */
    private final IdleLeases idle = new IdleLeases();
    /** Completes for each name when the minimum holds of its failed acquires are lifted. */
    private final Map<String, CompletableFuture<Void>> lifts = new HashMap<>();
    private int pendingLifts;

    Sessions(Transport transport) {
        this.transport = transport;
        reuseCheck = new ReuseCheck(transport);
        transport.clusters.onDistrust = () -> {
            idle.clear();
            reuseCheck.restart();
        };
    }

    /** Opens a session on the shard of the first name. If that fails, any session that it created expires unused. */
    CompletableFuture<Session> open(List<String> names, String subject, long ttl, boolean reusable, Signal abort) {
        return transport.send(Request.openSession(names.get(0), ttl), abort, transport.timeout).thenApply(opened -> {
            Session session = new Session(this, names, subject, Lease.of(opened, ttl, reusable), false);
            if (!start(session)) {
                throw closing.exception();
            }
            return session;
        });
    }

    /** Returns a session on an idle lease for the first name, or null. */
    Session reuse(List<String> names, String subject, long ttl) {
        // A call that waits for a lift sends nothing meanwhile, so it would not notice an outage.
        Lease lease = lifts.containsKey(names.get(0)) ? null : idle.take(names.get(0), ttl, Clock.now());
        if (lease == null) {
            return null;
        }
        Session session = new Session(this, names, subject, lease, true);
        return start(session) ? session : null;
    }

    /** Keeps a lease without queue entries for a later call. */
    void keep(Lease lease) {
        if (transport.clusters.trusts(lease.cluster())) {
            idle.put(lease, Clock.now());
        }
    }

    /** Throws if an acquire with a minimum hold could leave one lift too many. */
    void checkRoomForLift() {
        if (pendingLifts >= MAX_LIFTS) {
            throw new UnavailableException("the minimum holds of " + pendingLifts + " failed acquires are not lifted"
                    + " yet; try again when the cluster is available", null);
        }
    }

    /** Makes later acquires of the names wait for a lift. They would take its minimum holds for a rival's. */
    void trackLift(List<String> names, CompletableFuture<Void> lifted) {
        pendingLifts++;
        lifted.thenRun(() -> pendingLifts--);
        for (String name : names) {
            CompletableFuture<Void> all = lifts.merge(name, lifted, CompletableFuture::allOf);
            all.thenRun(() -> lifts.remove(name, all));
        }
    }

    /** Waits for the earlier lifts of some names. */
    CompletableFuture<Void> awaitLifts(List<String> names, Signal abort, long limit) {
        if (lifts.isEmpty()) {
            return CompletableFuture.completedFuture(null);
        }
        CompletableFuture<Void> lifted = CompletableFuture.allOf(
                names.stream().filter(lifts::containsKey).map(lifts::get).toArray(CompletableFuture<?>[]::new));
        Future<?> timer = Loop.after(limit, () -> lifted.completeExceptionally(new UnavailableException(
                "the minimum hold of an earlier, failed acquire of " + names + " is not lifted yet; try again", null)));
        lifted.whenComplete((unused, e) -> timer.cancel(false));
        abort.add(() -> Loop.execute(() -> lifted.completeExceptionally(abort.exception())));
        return lifted;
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
        // The margin lets a lift that gives up log its lock before the process exits.
        long deadline = Clock.now() + transport.timeout + Session.CLEANUP_WAIT;
        all.stream().filter(session -> session.closing.fired()).forEach(session -> session.closed.await(deadline));
    }

    /** Returns false if the client has started to close. */
    private boolean start(Session session) {
        synchronized (this) {
            if (closing.fired()) {
                return false;
            }
            open.add(session);
        }
        session.closed.add(() -> remove(session));
        session.renewer.start();
        return true;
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
