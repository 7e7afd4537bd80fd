package io.latchkey;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import javax.net.ssl.SSLContext;

/** One URL of the cluster, with its auth token. It is used on the loop. */
final class Endpoint {
    /** A login that has had no response for this long is not shared any further. Its connection may be dead. */
    private static final long LOGIN_SHARING = Clock.SECOND;
    /** The pause after a failed login, because each costs the server a bcrypt hash: at first, and at most. */
    private static final long FIRST_LOGIN_PAUSE = 100 * Clock.MILLISECOND;
    private static final long MAX_LOGIN_PAUSE = Clock.SECOND;

    private final String url;
    private final Http http;
    /** Null without credentials. */
    private final CredentialSource credentials;
    private final long timeout;
    private final Signal closed = new Signal();
    /** The last login for each address. */
    private final Map<Integer, Login> logins = new HashMap<>();
    private String token;
    private long loginPause = FIRST_LOGIN_PAUSE;
    private long nextLogin;

    private record Login(CompletableFuture<Response> result, long started) {
    }

    Endpoint(String url, SSLContext tls, CredentialSource credentials, long timeout) {
        this.url = url;
        this.credentials = credentials;
        this.timeout = timeout;
        http = new Http(url, tls);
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

    boolean congested() {
        return http.congested();
    }

    Addresses addresses() {
        return http.addresses;
    }

    /**
     * Makes one attempt, with a login if the server asks for one. The result is a definite response from Latchkey.
     * After a failure, another attempt may succeed.
     */
    CompletableFuture<Response> send(Http.Route route, Request request) {
        String used = token;
        return post(route, request, used).thenCompose(response -> {
            if (credentials == null || !response.needsLogin()) {
                return CompletableFuture.completedFuture(response);
            }
            if (token != null && !token.equals(used)) {
                return resend(route, request);
            }
            return sharedLogin(route.address()).thenCompose(login -> {
                if (!login.wrongPassword()) {
                    return resend(route, request);
                }
                return retryIf(credentials.rotates && request.awaitsPassword(), login);
            });
        });
    }

    CompletableFuture<Boolean> watch(Http.Route route, ObjectNode watch) {
        return http.post(route, new Request("/v3/watch", watch, body -> true), token, Endpoint::hasEvent)
                .thenApply(Endpoint::hasEvent);
    }

    void close() {
        closed.fire(LatchkeyException::closed);
        http.close();
    }

    @Override
    public String toString() {
        return url;
    }

    private static boolean hasEvent(Reply stream) {
        return new String(stream.body(), StandardCharsets.ISO_8859_1).contains("\"events\"");
    }

    /** Sends a request with the new token, which the server rejects if users or roles have changed again. */
    private CompletableFuture<Response> resend(Http.Route route, Request request) {
        return post(route, request, token).thenCompose(response -> retryIf(response.needsLogin(), response));
    }

    private static CompletableFuture<Response> retryIf(boolean retry, Response response) {
        return retry ? CompletableFuture.failedFuture(new IOException(response.message()))
                : CompletableFuture.completedFuture(response);
    }

    /** Returns a login that concurrent attempts share and that outlives them. */
    private CompletableFuture<Response> sharedLogin(int address) {
        Login login = logins.get(address);
        long now = Clock.now();
        if (login == null || login.result().isDone() || now - login.started() > LOGIN_SHARING) {
            long start = Math.max(now, nextLogin);
            login = new Login(Loop.pause(start - now).thenCompose(unused -> logIn(address)), start);
            logins.put(address, login);
        }
        return login.result();
    }

    private CompletableFuture<Response> logIn(int address) {
        closed.check();
        Http.Route route = new Http.Route(address, false, new Signal());
        Runnable abort = () -> route.abort().fire(() -> new LatchkeyException("the login timed out"));
        Future<?> timer = Loop.after(timeout, abort);
        closed.add(abort);
        return credentials.get(route.abort())
                .thenCompose(user -> post(route, Request.login(user.user(), user.password()), null))
                .whenComplete((response, failure) -> {
                    timer.cancel(false);
                    closed.remove(abort);
                    if (failure == null && !response.wrongPassword()) {
                        // The login fails in another way if authentication has been disabled.
                        token = response.status() == 200 ? response.body().path("token").textValue() : null;
                        loginPause = FIRST_LOGIN_PAUSE;
                    } else {
                        nextLogin = Clock.now() + ThreadLocalRandom.current().nextLong(loginPause / 2, loginPause);
                        loginPause = Math.min(loginPause * 3 / 2, MAX_LOGIN_PAUSE);
                    }
                });
    }

    private CompletableFuture<Response> post(Http.Route route, Request request, String authorization) {
        long sent = Clock.now();
        return http.post(route, request, authorization, reply -> false).thenApply(reply -> {
            byte[] body = reply.body();
            Response response = new Response(reply.status(), Json.parse(body), sent);
            if (!request.isGenuine(response)) {
                String start = new String(body, 0, Math.min(body.length, 200), StandardCharsets.UTF_8);
                String message = "not a Latchkey response to " + request.path() + ": HTTP status " + reply.status()
                        + ": " + start.replaceAll("[\\s\\p{Cntrl}]+", " ");
                throw new CompletionException(new RetryException(message, null, reply));
            }
            if (response.retryable()) {
                throw new CompletionException(new RetryException(response.message(), response.code(), reply));
            }
            return response;
        });
    }
}
