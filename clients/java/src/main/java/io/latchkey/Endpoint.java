package io.latchkey;

import java.io.IOException;
import java.net.InetAddress;
import java.net.URI;
import java.net.URISyntaxException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import javax.net.ssl.SSLContext;

/** One URL of the cluster. It is used on the loop. */
final class Endpoint implements Clusters.Surveyed {
    final Http http;

    private final String url;
    /** Null without credentials. */
    private final Login login;
    private final Signal closed = new Signal();
    /** Whether the endpoint has asked for a token. Until then it gets none, as it may be another service. */
    private boolean asked;

    Endpoint(String url, SSLContext tls, Login login) {
        this.url = url;
        this.login = login;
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
        Authority authority = Authority.of(uri);
        if (!plain && !"https".equalsIgnoreCase(uri.getScheme()) || authority == null || authority.port() > 65535
                || authority.port() == 0 || bare && authority.port() < 0 || uri.getQuery() != null
                || uri.getFragment() != null) {
            throw new IllegalArgumentException(invalid);
        }
        if (tls && plain) {
            throw new IllegalArgumentException("endpoint \"" + text + "\" does not use TLS, but Builder.tls is set");
        }
        return uri.toString().replaceAll("/+$", "");
    }

    /**
     * Makes one attempt, with a login if the server asks for one. The result is a definite response from Latchkey.
     * After a failure, another attempt may succeed.
     */
    CompletableFuture<Response> send(Http.Route route, Request request) {
        String used = token();
        return post(route, request, used).thenCompose(response -> {
            if (login == null || !response.needsLogin()) {
                return CompletableFuture.completedFuture(response);
            }
            asked = true;
            if (token() != null && !token().equals(used)) {
                return resend(route, request);
            }
            String cluster = request.cluster() == null ? response.cluster() : request.cluster();
            Login.Sender sender =
                    (user, abort) -> post(new Http.Route(route.address(), true, abort), user.in(cluster), null);
            return login.share(sender, cluster, closed).thenCompose(result -> {
                if (!result.wrongPassword()) {
                    return resend(route, request);
                }
                return retryIf(login.rotates && request.rank() != Window.Rank.INITIAL, result);
            });
        });
    }

    CompletableFuture<Boolean> watch(Http.Route route, Request watch) {
        return http.post(route, watch, token(), Endpoint::hasEvent).thenApply(Endpoint::hasEvent);
    }

    @Override
    public CompletableFuture<List<InetAddress>> resolve() {
        return http.addresses.all();
    }

    @Override
    public CompletableFuture<?> identify(InetAddress address, Signal abort) {
        return http.identify(address, abort);
    }

    boolean hasLoggedIn() {
        return login != null && login.worked;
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
        return post(new Http.Route(route.address(), true, route.abort()), request, token())
                .thenCompose(response -> retryIf(response.needsLogin(), response));
    }

    private static CompletableFuture<Response> retryIf(boolean retry, Response response) {
        return retry ? CompletableFuture.failedFuture(new IOException(response.message()))
                : CompletableFuture.completedFuture(response);
    }

    private String token() {
        return asked ? login.token : null;
    }

    private CompletableFuture<Response> post(Http.Route route, Request request, String authorization) {
        long sent = Clock.now();
        return http.post(route, request, authorization, reply -> false).thenApply(reply -> {
            byte[] body = reply.body();
            Response response = new Response(reply.status(), Json.parse(body), sent, reply.cluster(), false)
                    .representative();
            if (request.cluster() != null && reply.cluster() != null && !request.cluster().equals(reply.cluster())) {
                throw new CompletionException(new RetryException("it belongs to cluster " + reply.cluster()
                        + ", and the session to cluster " + request.cluster(), "wrong_cluster", reply));
            }
            if (request.isTooLargeFor(response)) {
                return response;
            }
            if (!request.isGenuine(response)) {
                String start = new String(body, 0, Math.min(body.length, 200), StandardCharsets.UTF_8);
                String message = "not a Latchkey response to " + request.path() + ": HTTP status " + reply.status()
                        + ": " + start.replaceAll("[\\s\\p{Cntrl}]+", " ");
                throw new CompletionException(new RetryException(message, null, reply));
            }
            if (response.retryable()) {
                throw new CompletionException(new RetryException(response, reply));
            }
            return response;
        });
    }
}
