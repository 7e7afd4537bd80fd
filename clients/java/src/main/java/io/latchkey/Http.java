package io.latchkey;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.ForkJoinTask;
import java.util.function.Predicate;
import javax.net.ssl.SSLContext;

/**
 * Single HTTP exchanges, on a pooled or a new connection.
 *
 * <p>If one pooled connection has died silently, the others probably have too. HttpClient can neither bypass nor
 * empty its pool, so a second HttpClient serves the requests that need a new connection. Its pool stays empty,
 * because cancelling a response body closes the connection.
 *
 * <p>All exchanges use the blocking {@code send}: {@code sendAsync} completes on the common pool, which the
 * application can block. An interrupt aborts the exchange and closes its connection.
 *
 * <p>{@code send} waits for a CompletableFuture, so it must run on {@link Threads#POOL}, never on the caller's thread.
 */
final class Http {
    private static final int MAX_BODY = 32 << 20;

    /** Null after close, because Java 17 frees an HttpClient only by garbage collection. */
    private volatile Clients clients;

    private record Clients(HttpClient pooled, HttpClient unpooled) {
    }

    record Reply(int status, byte[] body, String retryAfter) {
        /** Returns the exception for a reply after which another attempt may succeed. */
        IOException failure(String message) {
            return status == 429 ? new RefusedException(message, retryAfter) : new IOException(message);
        }
    }

    Http(SSLContext tls, long connectTimeout) {
        // HTTP/2 would put all attempts on one connection.
        HttpClient.Builder builder = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1)
                .proxy(HttpClient.Builder.NO_PROXY).executor(Threads.POOL)
                .connectTimeout(Duration.ofNanos(connectTimeout));
        if (tls != null) {
            builder.sslContext(tls);
        }
        clients = new Clients(builder.build(), builder.build());
    }

    /** Builds a POST. The token may be null. */
    static HttpRequest post(URI uri, String json, String token) {
        HttpRequest.Builder builder = HttpRequest.newBuilder(uri).header("Content-Type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofByteArray(json.getBytes(StandardCharsets.UTF_8)));
        return (token == null ? builder : builder.header("Authorization", token)).build();
    }

    Reply sendPooled(HttpRequest request) throws IOException, InterruptedException {
        return send(open().pooled(), request, null);
    }

    /** Sends a request on a new connection, and reads until the body ends or satisfies {@code enough}. */
    Reply sendUnpooled(HttpRequest request, Predicate<byte[]> enough) throws IOException, InterruptedException {
        return send(open().unpooled(), request, enough);
    }

    void close() {
        Clients closing = clients;
        clients = null;
        if (closing != null) {
            shutDown(closing.pooled());
            shutDown(closing.unpooled());
        }
    }

    private static void shutDown(HttpClient client) {
        try {
            HttpClient.class.getMethod("shutdownNow").invoke(client);
        } catch (ReflectiveOperationException e) {
            Threads.LOG.log(System.Logger.Level.TRACE, "before Java 21, garbage collection closes idle connections");
        }
    }

    private Clients open() throws IOException {
        Clients current = clients;
        if (current == null) {
            throw new IOException("the client is closed");
        }
        return current;
    }

    private static Reply send(HttpClient client, HttpRequest request, Predicate<byte[]> enough)
            throws IOException, InterruptedException {
        assert !ForkJoinTask.inForkJoinPool() : "send would run the queued tasks of this worker";
        Body body = new Body(enough);
        try {
            return client.send(request, body::start).body();
        } catch (IOException e) {
            if (body.reply.isDone() && !body.reply.isCompletedExceptionally()) {
                return body.reply.getNow(null); // the exception only reports that the body was cancelled
            }
            throw e;
        }
    }

    /** Collects a body of bounded size. */
    private static final class Body implements HttpResponse.BodySubscriber<Reply> {
        private final CompletableFuture<Reply> reply = new CompletableFuture<>();
        private final ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        /** Null if the connection is to be reused. */
        private final Predicate<byte[]> enough;
        private int status;
        private String length;
        private String retryAfter;
        private Flow.Subscription subscription;

        Body(Predicate<byte[]> enough) {
            this.enough = enough;
        }

        Body start(HttpResponse.ResponseInfo info) {
            status = info.statusCode();
            retryAfter = info.headers().firstValue("Retry-After").orElse("");
            length = info.headers().firstValue("Content-Length").orElse("");
            return this;
        }

        @Override
        public CompletionStage<Reply> getBody() {
            return reply;
        }

        @Override
        public void onSubscribe(Flow.Subscription started) {
            subscription = started;
            if (enough != null && length.equals("0")) {
                hangUp();
            } else {
                started.request(Long.MAX_VALUE);
            }
        }

        @Override
        public void onNext(List<ByteBuffer> buffers) {
            for (ByteBuffer buffer : buffers) {
                byte[] chunk = new byte[buffer.remaining()];
                buffer.get(chunk);
                bytes.writeBytes(chunk);
            }
            if (bytes.size() > MAX_BODY) {
                onError(new IOException("the response exceeds " + MAX_BODY + " bytes"));
                subscription.cancel();
            } else if (enough != null && complete()) {
                hangUp();
            }
        }

        @Override
        public void onError(Throwable error) {
            reply.completeExceptionally(error);
        }

        @Override
        public void onComplete() {
            reply.complete(new Reply(status, bytes.toByteArray(), retryAfter));
        }

        private boolean complete() {
            return length.isEmpty() ? enough.test(bytes.toByteArray()) : length.equals(Integer.toString(bytes.size()));
        }

        private void hangUp() {
            onComplete();
            subscription.cancel();
        }
    }
}
