package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Set;
import java.util.stream.IntStream;

/**
 * The response to one attempt.
 *
 * @param sent the {@link Clock} time before the attempt was sent
 * @param cluster the ID that it has named, or null
 * @param retried whether the request has had other attempts
 */
record Response(int status, JsonNode body, long sent, String cluster, boolean retried) {
    static final String SESSION_BUSY = "session_busy";
    static final String SESSION_NOT_FOUND = "session_not_found";
    static final String WRONG_PASSWORD = "etcdserver: authentication failed";
    static final int CONTENT_TOO_LARGE = 413;
    static final int MISDIRECTED = 421;

    private static final Set<Integer> RETRYABLE = Set.of(408, MISDIRECTED, 429, 499, 500, 502, 503, 504);
    /** These depend on the settings of one node or proxy, and say nothing about a lock. */
    private static final Set<String> MISROUTED = Set.of("host_not_allowed", "origin_not_allowed", "certificate_user");
    private static final int RESOURCE_EXHAUSTED = 8;
    /** The gateway reports these with status 400. */
    private static final Set<String> NEEDS_LOGIN =
            Set.of("etcdserver: user name is empty", "etcdserver: revision of auth store is old");

    Response(int status, JsonNode body, long sent) {
        this(status, body, sent, null, false);
    }

    Response asRetried() {
        return new Response(status, body, sent, cluster, true);
    }

    /** Returns the result of one renewal of a batch. */
    Response item(int index) {
        JsonNode result = body.path("results").path(index);
        return new Response(result.path("status").asInt(), result.path("body"), sent, cluster, retried);
    }

    String message() {
        return body.path(body.has("error") ? "error" : "message").asText();
    }

    /** Returns the error code, or null. etcd's gateway sends none. */
    String code() {
        return body.path("error_code").textValue();
    }

    /** Returns the first item of a batch in which all have failed, and otherwise this response. */
    Response representative() {
        int items = body.path("results").size();
        return items > 0 && IntStream.range(0, items).allMatch(i -> item(i).retryable() || item(i).needsLogin())
                ? item(0) : this;
    }

    boolean wrongPassword() {
        return message().startsWith(WRONG_PASSWORD);
    }

    boolean retryable() {
        return RETRYABLE.contains(status) && !quotaFull() || message().contains("not supported for learner")
                || code() != null && MISROUTED.contains(code());
    }

    /** Reports whether the gateway has rejected the request's size. These messages lack Latchkey's prefixes. */
    boolean tooLarge() {
        return status >= 400 && (message().contains("message larger than max")
                || message().contains("http: request body too large"));
    }

    boolean needsLogin() {
        return status == 401 || NEEDS_LOGIN.contains(message());
    }

    boolean notAcquired() {
        return status == 409 && body.has("acquired");
    }

    boolean sessionGone() {
        return SESSION_NOT_FOUND.equals(code());
    }

    boolean rejects(String field) {
        return status == 400 && field.equals(body.path("field").textValue());
    }

    /** Reports whether the session, the lock or the queue entry no longer exists. */
    boolean gone() {
        return status == 403 && !denied() || message().equals("etcdserver: requested lease not found");
    }

    /** Returns the body of a success, and throws otherwise. */
    JsonNode require() {
        if (status == 200) {
            return body;
        }
        if (tooLarge() || status == CONTENT_TOO_LARGE && code() == null) {
            String detail = message().isEmpty() ? "HTTP status " + status : message();
            throw new LatchkeyException("the request is too large for the server or a proxy (" + detail
                    + "); use a shorter value, name or metadata");
        }
        throw denied() ? new PermissionDeniedException(message(), code()) : new LatchkeyException(message(), code());
    }

    /**
     * The gateway reports every quota with status 429, but only the write rate has a retry delay. Proxies can add or
     * drop Retry-After, so the body decides.
     */
    private boolean quotaFull() {
        return body.path("code").asInt() == RESOURCE_EXHAUSTED && message().startsWith("latchkey: quota exceeded")
                && !body.path("details").findValuesAsText("@type").contains("type.googleapis.com/google.rpc.RetryInfo");
    }

    private boolean denied() {
        return needsLogin() || wrongPassword() || "permission_denied".equals(code())
                || message().equals("etcdserver: permission denied");
    }
}
