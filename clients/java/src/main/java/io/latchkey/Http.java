package io.latchkey;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.NoSuchAlgorithmException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Future;
import java.util.function.BiConsumer;
import java.util.function.Predicate;
import javax.net.ssl.SSLContext;

/**
 * HTTP/1.1 requests to one base URL, with a pool of idle connections. It is used on the loop.
 *
 * <p>java.net.http does not fit. Its sendAsync completes on the common pool, which the application can block. It
 * resolves the name for every request and uses only the first address, and it cannot bypass its connection pool.
 */
final class Http {
    /** Enough for all requests that a client has in flight while the cluster is healthy, except those of waiters. */
    private static final int MAX_IDLE = Window.WIDE + 2 * Window.NARROW;
    /** The idle connections that waiters leave to other requests while handshakes queue up. */
    private static final int SPARE = 2 * Window.NARROW;
    /** Less than the 60 s of common proxies. */
    private static final long IDLE_TIMEOUT = 50 * Clock.SECOND;
    /** The head start of a renewal's TLS handshake over a call's, and of a call's over a waiter's. */
    private static final long HEAD_START = 30 * Clock.SECOND;

    final Addresses addresses;
    /** Learns the cluster that each response names. */
    BiConsumer<InetAddress, String> onCluster = (address, cluster) -> { };

    private final URI origin;
    private final String host;
    private final SSLContext tls;
    private final Handshakes handshakes = new Handshakes();
    /** Newest first, because the connection that worked last is the most likely to be alive. */
    private final Deque<Connection> idle = new ArrayDeque<>();
    /** Null unless a sweep is scheduled. */
    private Future<?> sweep;
    private boolean closed;

    /**
     * The way of one attempt.
     *
     * @param address an index into the host's addresses
     * @param pooled false for a new connection; if one idle connection has died silently, the others probably have too
     * @param abort closes the connection; it must fire on the loop
     */
    record Route(int address, boolean pooled, Signal abort) {
    }

    Http(String url, SSLContext tls) {
        origin = URI.create(URI.create(url).toASCIIString());
        host = hostHeader(origin);
        try {
            this.tls = tls == null && secure(origin) ? SSLContext.getDefault() : tls;
        } catch (NoSuchAlgorithmException e) {
            throw new UncheckedIOException("cannot load the default SSLContext; check the javax.net.ssl properties",
                    new IOException(e));
        }
        addresses = new Addresses(() -> InetAddress.getAllByName(Authority.of(origin).host()));
    }

    static boolean secure(URI url) {
        return url.getScheme().equalsIgnoreCase("https");
    }

    static int port(URI url) {
        int port = Authority.of(url).port();
        if (port > 0) {
            return port;
        }
        return secure(url) ? 443 : 80;
    }

    /** Omits the scheme's default port, because a proxy may compare the header with a bare name. */
    static String hostHeader(URI url) {
        return Authority.of(url).withoutZone() + (port(url) == (secure(url) ? 443 : 80) ? "" : ":" + port(url));
    }

    /** Sends a request, and reads until the response ends or satisfies {@code enough}. The token may be null. */
    CompletableFuture<Reply> post(Route route, Request request, String token, Predicate<Reply> enough) {
        return addresses.get(route.address()).thenCompose(address -> {
            route.abort().check();
            ByteBuffer bytes = encode(request, token);
            Connection connection = connect(address, route.pooled(), request);
            connection.reserved = request.logsIn() ? connection.reserved : request.renews();
            return exchange(connection, bytes, enough, route.abort()).whenComplete((reply, failure) -> {
                if (failure == null && reply.status() < 500 && reply.status() != Response.MISDIRECTED) {
                    keep(connection);
                } else {
                    connection.close();
                }
            });
        });
    }

    /** Asks an address for its cluster, which {@link #onCluster} gets. It is anonymous, and keeps no connection. */
    CompletableFuture<Reply> identify(InetAddress address, Signal abort) {
        Request request = Request.version();
        return CompletableFuture.completedFuture(address).thenCompose(unused -> {
            abort.check();
            Connection connection = connect(address, false, request);
            return exchange(connection, encode(request, null), reply -> false, abort)
                    .whenComplete((reply, failure) -> connection.close());
        });
    }

    /** Reports whether a new connection would queue for its TLS handshake. */
    boolean congested() {
        return handshakes.hasBacklog();
    }

    /** Closes the connections that have been idle since a time, and any that the pool has no room for. */
    void closeIdle(long since) {
        while (!idle.isEmpty() && (closed || idle.size() > MAX_IDLE || idle.getLast().idleSince <= since)) {
            idle.removeLast().close();
        }
    }

    void close() {
        closed = true;
        if (sweep != null) {
            sweep.cancel(false);
        }
        trim();
    }

    private CompletableFuture<Reply> exchange(Connection connection, ByteBuffer bytes, Predicate<Reply> enough,
            Signal abort) {
        CompletableFuture<Reply> result = connection.exchange(bytes, enough);
        Runnable fail = () -> result.completeExceptionally(abort.exception());
        abort.add(fail);
        return result.whenComplete((reply, failure) -> {
            abort.remove(fail);
            if (failure == null && reply.cluster() != null) {
                onCluster.accept(connection.address, reply.cluster());
            }
        });
    }

    private ByteBuffer encode(Request request, String token) {
        boolean get = request.body().isEmpty();
        byte[] body = get ? new byte[0] : request.body().toString().getBytes(StandardCharsets.UTF_8);
        byte[] head = ((get ? "GET " : "POST ") + origin.getRawPath() + request.path()
                + " HTTP/1.1\r\nHost: " + host
                + "\r\nUser-Agent: latchkey-java\r\nContent-Type: application/json\r\nContent-Length: " + body.length
                + (request.cluster() == null ? "" : "\r\nLatchkey-Cluster: " + request.cluster())
                + (token == null ? "" : "\r\nAuthorization: " + token) + "\r\n\r\n").getBytes(StandardCharsets.UTF_8);
        return ByteBuffer.allocate(head.length + body.length).put(head).put(body).flip();
    }

    /**
     * Waiters keep their connections, so a burst of them needs seconds of TLS handshakes. They therefore leave the
     * renewals a connection, and leave all the last idle ones while handshakes queue up.
     */
    private Connection connect(InetAddress address, boolean pooled, Request request) {
        if (closed) {
            throw LatchkeyException.closed();
        }
        boolean yields = request.blocks() && idle.size() < SPARE && congested();
        Connection found = pooled && request.renews() ? takeIdle(address, one -> one.reserved) : null;
        if (found == null && pooled && !yields) {
            found = takeIdle(address, one -> !one.reserved || request.logsIn()); // renewals need the login too
        }
        if (found == null && pooled && idle.size() > 1 && !congested()) {
            found = takeIdle(address, one -> one != idle.getFirst());
        }
        if (found != null) {
            return found;
        }
        try {
            long order = Clock.now() - (request.renews() ? HEAD_START : 0) + (request.blocks() ? HEAD_START : 0);
            return new Connection(origin, address, tls, task -> handshakes.execute(task, order));
        } catch (IOException e) {
            throw new CompletionException(e);
        }
    }

    private Connection takeIdle(InetAddress address, Predicate<Connection> usable) {
        for (Connection connection : idle) {
            if (usable.test(connection) && connection.isOpen() && connection.address.equals(address)) {
                idle.remove(connection);
                return connection;
            }
        }
        return null;
    }

    private void keep(Connection connection) {
        if (connection.isOpen()) {
            idle.addFirst(connection);
            trim();
        }
    }

    private void trim() {
        long expired = Clock.now() - IDLE_TIMEOUT;
        closeIdle(expired);
        if (sweep == null && !idle.isEmpty()) {
            sweep = Loop.after(idle.getLast().idleSince - expired, () -> {
                sweep = null;
                trim();
            });
        }
    }
}
