package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import java.net.http.HttpRequest;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;

/** One address of the cluster, with its auth token. */
final class Endpoint {
    /** A login that has had no response for this long is not shared any further. Its connection may be dead. */
    private static final long LOGIN_SHARING = Clock.SECOND;

    private final String url;
    private final Http http;
    /** Null without credentials. */
    private final Request login;
    private final long timeout;
    private volatile String token;
    private Future<Response> loggingIn;
    private long loginStarted;

    Endpoint(String url, Http http, Request login, long timeout) {
        this.url = url;
        this.http = http;
        this.login = login;
        this.timeout = timeout;
    }

    /** Returns the base URL for HOST:PORT or a URL. */
    static String parse(String endpoint, boolean tls) {
        String text = endpoint.strip();
        if (text.contains("@")) {
            throw new IllegalArgumentException("an endpoint must not contain credentials; use Builder.login");
        }
        boolean bare = !text.contains("://");
        String invalid = "invalid endpoint \"" + text + "\": use HOST:PORT or an http or https URL";
        URI uri;
        try {
            uri = new URI(bare ? (tls ? "https://" : "http://") + text : text);
        } catch (URISyntaxException e) {
            throw new IllegalArgumentException(invalid, e);
        }
        boolean plain = "http".equalsIgnoreCase(uri.getScheme());
        if (!plain && !"https".equalsIgnoreCase(uri.getScheme()) || uri.getHost() == null || uri.getPort() > 65535
                || uri.getPort() == 0 || bare && uri.getPort() < 0 || uri.getQuery() != null
                || uri.getFragment() != null) {
            throw new IllegalArgumentException(invalid);
        }
        if (tls && plain) {
            throw new IllegalArgumentException("endpoint \"" + text + "\" does not use TLS, but Builder.tls is set");
        }
        return uri.toString().replaceAll("/+$", "");
    }

    /**
     * Makes one attempt, with a login if the server asks for one.
     *
     * @return a definite response from Latchkey
     * @throws IOException if another attempt may succeed
     */
    Response send(Request request, boolean pooled) throws IOException, InterruptedException {
        String used = token;
        Response response = post(request, used, pooled);
        if (login == null || !response.needsLogin()) {
            return response;
        }
        Future<Response> pending = logInAgain(used);
        if (pending != null) {
            try {
                Response refusal = pending.get();
                if (refusal.message().startsWith("etcdserver: authentication failed")) {
                    return refusal;
                }
            } catch (ExecutionException e) {
                if (e.getCause() instanceof RefusedException refused) {
                    throw refused;
                }
                throw new IOException("log in: " + e.getCause().getMessage(), e);
            } catch (CancellationException e) {
                throw new IOException("the login timed out", e);
            }
        }
        response = post(request, token, pooled);
        if (response.needsLogin()) { // users or roles have changed again
            throw new IOException(response.message());
        }
        return response;
    }

    /** Opens an etcd watch. Returns true at its first event, or false if it ends without one. */
    boolean awaitEvent(JsonNode watch) throws IOException, InterruptedException {
        HttpRequest request = Http.post(URI.create(url + "/v3/watch"), watch.toString(), token);
        return hasEvent(http.sendUnpooled(request, Endpoint::hasEvent).body());
    }

    @Override
    public String toString() {
        return url;
    }

    private static boolean hasEvent(byte[] stream) {
        return new String(stream, StandardCharsets.ISO_8859_1).contains("\"events\"");
    }

    /** Returns a login that concurrent attempts share and that outlives them, or null if the token is already new. */
    private synchronized Future<Response> logInAgain(String rejected) {
        if (token != null && !token.equals(rejected)) {
            return null;
        }
        if (loggingIn == null || loggingIn.isDone() || Clock.now() - loginStarted > LOGIN_SHARING) {
            Future<Response> started = Threads.POOL.submit(this::logIn);
            Threads.after(timeout, () -> started.cancel(true));
            loggingIn = started;
            loginStarted = Clock.now();
        }
        return loggingIn;
    }

    private Response logIn() throws IOException, InterruptedException {
        Response response = post(login, null, false);
        token = response.body().path("token").textValue(); // null if authentication has been disabled
        return response;
    }

    private Response post(Request request, String authorization, boolean pooled)
            throws IOException, InterruptedException {
        HttpRequest post = Http.post(URI.create(url + request.path()), request.body().toString(), authorization);
        long sent = Clock.now();
        Http.Reply reply = pooled ? http.sendPooled(post) : http.sendUnpooled(post, Endpoint::isComplete);
        Response response = new Response(reply.status(), Json.parse(reply.body()), sent);
        if (!request.isGenuine(response)) {
            String start = new String(reply.body(), 0, Math.min(reply.body().length, 200), StandardCharsets.UTF_8);
            throw reply.failure("not a Latchkey response to " + request.path() + ": HTTP status " + reply.status()
                    + ": " + start.replaceAll("[\\s\\p{Cntrl}]+", " "));
        }
        if (response.retryable()) {
            throw reply.failure(response.message());
        }
        return response;
    }

    /** Reports whether the start of a body is a whole JSON object, or cannot become one. */
    private static boolean isComplete(byte[] body) {
        int end = body.length - 1;
        while (end >= 0 && Character.isWhitespace(body[end])) {
            end--;
        }
        return end >= 0 && (body[0] != '{' && !Character.isWhitespace(body[0])
                || body[end] == '}' && Json.parse(body).isObject());
    }
}
