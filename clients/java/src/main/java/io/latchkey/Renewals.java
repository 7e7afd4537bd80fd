package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Sends the renewals that are due together in one request. Times are in nanoseconds.
 *
 * <p>A batch has the pacing and failover of a single renewal, and an attempt fails if all of its items do. If only some
 * fail, they form a new batch, because a call for each would amplify an overload.
 */
final class Renewals {
    /** The server's limits for one request. */
    static final int MAX_ITEMS = 256;
    private static final int MAX_BYTES = 512 << 10;
    /** How long a batch collects the renewals whose timers have fired together. */
    private static final long GATHERING = 2 * Clock.MILLISECOND;
    static final int SLOTS_PER_INTERVAL = 16;

    private final Transport transport;
    /** Takes the place of jitter, which would separate a client's renewals. */
    private final long phase = ThreadLocalRandom.current().nextLong(Clock.SECOND);
    /** The batches that still collect. They belong to the loop. */
    private final Map<Kind, Batch> collecting = new HashMap<>();

    /** A batch has one cluster header, and one TTL paces it. */
    private record Kind(String cluster, long ttl) {
    }

    Renewals(Transport transport) {
        this.transport = transport;
    }

    /** Moves a renewal to a slightly earlier time, which it shares with others of that interval. */
    long align(long due, long interval) {
        return due - Math.floorMod(due + phase, Math.max(1, interval / SLOTS_PER_INTERVAL));
    }

    /** Like {@link Transport#renew}. It is called on the loop. */
    CompletableFuture<Response> renew(Request request, Signal abort, Retry.Lease lease) {
        Item item = new Item(request, abort, lease);
        collect(item);
        return item.result;
    }

    private void collect(Item item) {
        Kind kind = new Kind(item.request.cluster(), item.lease.ttl());
        Batch batch = collecting.get(kind);
        if (batch == null || !batch.add(item)) {
            Batch next = new Batch();
            next.add(item);
            collecting.put(kind, next);
            transport.schedule(GATHERING, () -> {
                collecting.remove(kind, next);
                next.send();
            });
        }
    }

    private final class Item {
        final Request request;
        final Retry.Lease lease;
        final CompletableFuture<Response> result = new CompletableFuture<>();
        private final Signal abort;

        Item(Request request, Signal abort, Retry.Lease lease) {
            this.request = request;
            this.abort = abort;
            this.lease = lease;
            Runnable fail = () -> transport.execute(() -> result.completeExceptionally(abort.exception()));
            abort.add(fail);
            result.whenComplete((response, failure) -> abort.remove(fail));
        }

        /** Returns an upper bound of the JSON's size, in which a character takes at most six bytes. */
        int bytes() {
            JsonNode body = request.body();
            return 128 + 6 * (body.path("lock_key").asText().length() + body.path("client_id").asText().length());
        }

        void sendAlone() {
            transport.renew(request, abort, lease).handle(
                    (response, e) -> e == null ? result.complete(response) : result.completeExceptionally(e));
        }

        void failed(LatchkeyException cause) {
            if (!abort.fired()) {
                lease.onFailure().accept(cause);
            }
        }
    }

    private final class Batch {
        private final List<Item> items = new ArrayList<>();
        private int bytes;

        boolean add(Item item) {
            if (!items.isEmpty() && (items.size() == MAX_ITEMS || bytes + item.bytes() > MAX_BYTES)) {
                return false;
            }
            bytes += item.bytes();
            return items.add(item);
        }

        void send() {
            items.removeIf(item -> item.result.isDone());
            if (items.size() < 2) {
                items.forEach(Item::sendAlone);
                return;
            }
            Signal abort = new Signal();
            CompletableFuture.allOf(items.stream().map(item -> item.result).toArray(CompletableFuture<?>[]::new))
                    .whenComplete((unused, e) -> abort.fire(LatchkeyException::cancelled));
            Request request = Request.renewals(items.stream().map(item -> item.request).toList());
            transport.renew(request, abort, lease()).whenComplete((response, e) -> {
                if (e != null) {
                    items.forEach(item -> item.result.completeExceptionally(e));
                } else if (response.wrongPassword()) {
                    items.forEach(item -> item.result.complete(response));
                } else {
                    distribute(response);
                }
            });
        }

        /** A waiter's lease that has run out would slow the batch down, so the next one to expire paces it. */
        private Retry.Lease lease() {
            long now = transport.now();
            Retry.Lease first = items.get(0).lease;
            long expiry = items.stream().mapToLong(item -> item.lease.expiry()).filter(time -> time > now).min()
                    .orElse(first.expiry());
            return new Retry.Lease(first.ttl(), expiry, cause -> items.forEach(item -> item.failed(cause)));
        }

        private void distribute(Response batch) {
            List<Item> unfinished = new ArrayList<>();
            for (int i = 0; i < items.size(); i++) {
                Item item = items.get(i);
                Response response = batch.item(i);
                if (!item.request.isGenuine(response) || response.needsLogin()) {
                    item.sendAlone(); // for example, a proxy has rejected the batch's size
                } else if (response.retryable()) {
                    item.failed(new UnavailableException(response.message(), response.code()));
                    unfinished.add(item);
                } else {
                    item.result.complete(response);
                }
            }
            if (!unfinished.isEmpty()) {
                long pause = Pacing.earlier(Pacing.FIRST_PAUSE);
                transport.schedule(pause, () -> unfinished.forEach(Renewals.this::collect));
            }
        }
    }
}
