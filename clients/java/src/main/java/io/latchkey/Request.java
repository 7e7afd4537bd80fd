package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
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

    private static final String ACQUIRE = "/api/v1/locks/acquire";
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

    static Request closeSession(String session) {
        return new Request("/api/v1/sessions/close", Json.object().put("session_id", session),
                r -> r.path("closed").booleanValue(), Window.Rank.RELEASE);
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

    /** Renews the lock's session, and also checks that the lock is still held. */
    static Request renewLock(String session, String name, String clientId, long token) {
        return new Request("/api/v1/locks/renew",
                Json.object().put("lock_key", name).put("client_id", clientId).put("fencing_token", token),
                r -> r.path("renewed").booleanValue() && on(session, r));
    }

    /** Deletes the keys that keep the minimum hold of a queue entry. */
    static Request liftMinimum(String entry) {
        return new Request("/v3/kv/deleterange",
                Json.object().put("key", Json.encode(entry + "-hold-")).put("range_end", Json.encode(entry + "-hold.")),
                Request::fromGateway, Window.Rank.RELEASE);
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

    static Request get(String key) {
        return range(Json.object().put("key", Json.encode(key)));
    }

    /** Creates a key unless it exists. The last response of the transaction has the key. */
    static Request create(String key, String value, long lease) {
        ObjectNode get = Json.object();
        get.putObject("request_range").put("key", Json.encode(key));
        ObjectNode txn = Json.object();
        txn.putArray("compare").addObject().put("key", Json.encode(key)).put("target", "CREATE")
                .put("create_revision", "0");
        ObjectNode put = Json.object();
        put.putObject("request_put").put("key", Json.encode(key)).put("value", Json.encode(value))
                .put("lease", Long.toString(lease));
        txn.putArray("success").add(put).add(get);
        txn.putArray("failure").add(get);
        return new Request("/v3/kv/txn", txn, r -> fromGateway(r) && r.findPath("create_revision").asLong() > 0);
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
        return path.endsWith("/renew");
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
