package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import java.util.List;
import java.util.function.Predicate;

/**
 * An idempotent request. It is a GET if its body is empty, and otherwise a POST.
 *
 * @param success tells Latchkey's 200 response from that of another service at the same address
 * @param rank an initial request has nothing to lose, so it queues last and does not wait for a new password
 * @param cluster the only cluster that may serve it, or null
 */
record Request(String path, ObjectNode body, Predicate<JsonNode> success, Window.Rank rank, String cluster) {
    static final String MINIMUM = "hold_at_least_ms";
    static final String CANDIDATE = "candidate_value";

    private static final String ACQUIRE = "/api/v1/locks/acquire";
    private static final String RENEWALS = "/api/v1/sessions/renewals";
    private static final String LOGIN = "/v3/auth/authenticate";
    /** An endpoint that rejects a body of this many bytes is broken, and another one may work. */
    private static final int SMALL_BODY = 1024;

    Request(String path, ObjectNode body, Predicate<JsonNode> success) {
        this(path, body, success, Window.Rank.INITIAL);
    }

    Request(String path, ObjectNode body, Predicate<JsonNode> success, Window.Rank rank) {
        this(path, body, success, rank, null);
    }

    /** Only the headers of its response matter. */
    static Request version() {
        return new Request("/version", Json.object(), r -> true);
    }

    static Request watch(ObjectNode body) {
        return new Request("/v3/watch", body, r -> true);
    }

    static Request login(String user, String password) {
        return new Request(LOGIN, Json.object().put("name", user).put("password", password),
                r -> r.path("token").asText().matches("[!-~]+"));
    }

    /** A repeated attempt opens an extra session, which expires unused. */
    static Request openSession(String name, long ttl) {
        long millis = (ttl + Clock.MILLISECOND - 1) / Clock.MILLISECOND;
        return new Request("/api/v1/sessions", Json.object().put("ttl_ms", millis).put("lock_key", name),
                r -> r.path("session_id").asText().matches("[0-9a-f]{1,16}") && positive(r, "ttl_ms"));
    }

    static Request renewSession(String session) {
        return new Request("/api/v1/sessions/renew", Json.object().put("session_id", session),
                r -> on(session, r) && positive(r, "ttl_ms"));
    }

    /** Also deletes the session's minimum holds on the locks to lift. */
    static Request closeSession(String session, List<String> lift) {
        ObjectNode body = Json.object().put("session_id", session);
        if (!lift.isEmpty()) {
            ArrayNode locks = body.putArray("lift");
            lift.forEach(name -> locks.addObject().put("lock_key", name));
        }
        return new Request("/api/v1/sessions/close", body, r -> r.path("closed").booleanValue(), Window.Rank.RELEASE);
    }

    static Request acquire(ObjectNode body, long wait) {
        String session = body.path("session_id").asText();
        JsonNode names = body.path("keys");
        long millis = (Math.max(0, wait) + Clock.MILLISECOND - 1) / Clock.MILLISECOND;
        ObjectNode acquire = body.deepCopy().put("block_time_ms", millis);
        return new Request(ACQUIRE, millis > 0 ? acquire.put("keep_position", true) : acquire, r -> {
            int granted = 0;
            for (JsonNode grant : names.isMissingNode() ? List.of(r) : r.path("grants")) {
                granted += on(session, grant) && positive(grant, "fencing_token") ? 1 : 0;
            }
            return r.path("acquired").booleanValue() && granted == Math.max(1, names.size());
        }).asStep();
    }

    /** Renews the lock's session, and also checks that the lock is still held. A leader's client ID is null. */
    static Request renewLock(String session, String name, String clientId, long token) {
        ObjectNode body = Json.object().put("lock_key", name).put("fencing_token", token);
        return new Request("/api/v1/locks/renew", clientId == null ? body : body.put("client_id", clientId),
                r -> r.path("renewed").booleanValue() && on(session, r));
    }

    /** Combines renewals of one cluster. */
    static Request renewals(List<Request> renewals) {
        ObjectNode body = Json.object();
        body.putArray("renewals").addAll(renewals.stream().map(Request::body).toList());
        return new Request(RENEWALS, body, r -> r.path("results").size() == renewals.size())
                .in(renewals.get(0).cluster());
    }

    /** Naming the session makes the server report whether the lock was still held, also to a retry. */
    static Request release(String session, String name, String clientId, long token, String requestId) {
        ObjectNode body = Json.object().put("lock_key", name).put("client_id", clientId).put("fencing_token", token)
                .put("request_id", requestId).put("session_id", session);
        return new Request("/api/v1/locks/release", body, r -> r.path("released").isBoolean(), Window.Rank.RELEASE);
    }

    static Request validate(String name, long token) {
        return new Request("/api/v1/locks/validate", Json.object().put("lock_key", name).put("fencing_token", token),
                r -> r.path("valid").isBoolean() && r.has("holders"));
    }

    static Request inspect(String name) {
        String escaped = HexFormat.of().withPrefix("%").formatHex(name.getBytes(StandardCharsets.UTF_8));
        return new Request("/api/v1/locks/" + escaped, Json.object(), r -> r.path("waiters").isArray()).asStep();
    }

    static Request range(ObjectNode body) {
        return new Request("/v3/kv/range", body, Request::fromGateway);
    }

    Request asInitial() {
        return new Request(path, body, success, Window.Rank.INITIAL, cluster);
    }

    Request asStep() {
        return new Request(path, body, success, Window.Rank.STEP, cluster);
    }

    Request in(String id) {
        return new Request(path, body, success, rank, id);
    }

    boolean logsIn() {
        return path.equals(LOGIN);
    }

    boolean renews() {
        return path.endsWith("/renew") || path.equals(RENEWALS);
    }

    boolean blocks() {
        return body.path("block_time_ms").asLong() > 0;
    }

    /** Reports whether the server or a proxy has rejected this request's size, which no retry can change. */
    boolean isTooLargeFor(Response response) {
        return (response.tooLarge() || response.status() == Response.CONTENT_TOO_LARGE)
                && body.toString().getBytes(StandardCharsets.UTF_8).length > SMALL_BODY;
    }

    /** Reports whether Latchkey could have sent this response. */
    boolean isGenuine(Response response) {
        if (response.status() == 200) {
            return success.test(response.body());
        }
        if (response.status() == 409 && response.body().path("acquired").isBoolean()) {
            return path.equals(ACQUIRE) && response.body().has("holders");
        }
        String message = response.message();
        return response.status() >= 400 && (message.startsWith("latchkey: ") || message.startsWith("etcdserver: "));
    }

    private static boolean fromGateway(JsonNode response) {
        return response.path("header").has("cluster_id") && response.path("header").path("revision").asLong() > 0;
    }

    private static boolean on(String session, JsonNode response) {
        return session.equals(response.path("session_id").textValue());
    }

    private static boolean positive(JsonNode response, String field) {
        return response.path(field).isIntegralNumber() && response.path(field).longValue() > 0;
    }
}
