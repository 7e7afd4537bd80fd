package io.latchkey;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;

/** The addresses of a host name. They outlast a DNS outage of any length. It is used on the loop. */
final class Addresses {
    /** The JVM has its own cache, so most lookups send no query. */
    private static final long REFRESH = Clock.SECOND;
    /** After this long without a lookup, an address may belong to another host. */
    private static final long STALE = 30 * Clock.SECOND;
    private static final long STALE_WAIT = 100 * Clock.MILLISECOND;
    /** The time until a lookup that hangs is replaced. It doubles, because each one keeps a thread. */
    private static final long FIRST_PATIENCE = 2 * Clock.SECOND;
    private static final long MAX_PATIENCE = 60 * Clock.SECOND;

    private final Callable<InetAddress[]> resolver;
    private final List<InetAddress> known = new ArrayList<>();
    private CompletableFuture<Void> lookup = CompletableFuture.completedFuture(null);
    /** Completes when requests no longer wait for the lookup. */
    private CompletableFuture<Void> ready = lookup;
    private long started;
    private long patience = FIRST_PATIENCE;
    private long finished = -STALE;
    private String failure = "the DNS lookup has not returned";

    Addresses(Callable<InetAddress[]> resolver) {
        this.resolver = resolver;
    }

    /** Returns the number of addresses, or 1 if none is known. */
    int count() {
        return Math.max(1, known.size());
    }

    CompletableFuture<InetAddress> get(int index) {
        return all().thenApply(found -> found.get(index % found.size()));
    }

    CompletableFuture<List<InetAddress>> all() {
        refresh();
        return ready.thenCompose(unused -> known.isEmpty()
                ? CompletableFuture.failedFuture(new UnknownHostException(failure))
                : CompletableFuture.completedFuture(List.copyOf(known)));
    }

    /** Starts a lookup in the background if one is due. */
    void refresh() {
        long age = Clock.now() - finished;
        boolean hung = !lookup.isDone();
        if (hung ? Clock.now() - started < patience : age < REFRESH) {
            return;
        }
        patience = hung ? Math.min(2 * patience, MAX_PATIENCE) : FIRST_PATIENCE;
        started = Clock.now();
        lookup = Loop.offload(Threads.LOOKUPS::execute, resolver).handle((found, error) -> {
            finished = Clock.now();
            if (error == null) {
                replace(List.of(found));
            } else {
                failure = "cannot resolve the host name: " + error.getMessage();
            }
            return null;
        });
        if (known.isEmpty() || age >= STALE && !hung) {
            ready = lookup.acceptEither(Loop.pause(known.isEmpty() ? REFRESH : STALE_WAIT), unused -> { });
        }
    }

    /** Keeps the order, because DNS servers rotate their records and the client prefers an index. */
    private void replace(List<InetAddress> found) {
        known.retainAll(found);
        for (InetAddress address : found) {
            if (!known.contains(address)) {
                known.add(address);
            }
        }
    }
}
