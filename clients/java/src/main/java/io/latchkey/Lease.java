package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.concurrent.TimeUnit;

/**
 * A session at the server, which one {@link Session} at a time uses. Times are in nanoseconds.
 *
 * @param cluster the cluster that opened it, or null if its node named none
 * @param requestedTtl the TTL before the server rounded it
 * @param span null unless the lease is reusable
 * @param openedIn the duration of the request that opened it
 * @param renewed the send time of its last renewal before the current use
 */
record Lease(String id, String cluster, long requestedTtl, long ttl, Span span, long openedIn, long renewed) {
    static Lease of(Response opened, long requestedTtl, boolean reusable) {
        JsonNode body = opened.require();
        long ttl = Math.min(TimeUnit.MILLISECONDS.toNanos(body.path("ttl_ms").asLong()), Clock.FOREVER);
        return new Lease(body.path("session_id").asText(), opened.cluster(), requestedTtl, ttl,
                reusable ? Span.of(body.path("span")) : null, Clock.now() - opened.sent(), opened.sent());
    }

    Lease renewedAt(long sent) {
        return new Lease(id, cluster, requestedTtl, ttl, span, openedIn, sent);
    }
}
