package io.latchkey;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.StandardSocketOptions;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.SocketChannel;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Predicate;
import javax.net.ssl.SSLContext;

/**
 * A connection with one HTTP exchange at a time. It is used on the loop.
 *
 * <p>Invariant: it stays open only after a complete exchange, so no response can pass for that of a later request.
 */
final class Connection {
    /** Keeps a large response from delaying the other connections. */
    private static final int READS_PER_ROUND = 8;

    final InetAddress address;
    /** When the last exchange ended. */
    long idleSince;
    /** Whether the pool keeps the connection for renewals and logins. */
    boolean reserved;

    private final SocketChannel channel = SocketChannel.open();
    private final SelectionKey key;
    private final Wire wire;
    private ByteBuffer output;
    private Reply reply;
    private Predicate<Reply> enough;
    private CompletableFuture<Reply> result = CompletableFuture.completedFuture(null);

    /** Starts to connect. The workers run the TLS handshake. */
    Connection(URI origin, InetAddress address, SSLContext tls, Executor workers) throws IOException {
        this.address = address;
        try {
            wire = Http.secure(origin) ? new TlsWire(channel, tls, origin, workers, this::advance) : new Wire(channel);
            key = Loop.register(channel, this::advance);
            channel.setOption(StandardSocketOptions.TCP_NODELAY, true);
            channel.connect(new InetSocketAddress(address, Http.port(origin)));
        } catch (IOException | RuntimeException | Error e) {
            channel.close();
            throw e;
        }
    }

    /** Sends a request, and reads until the response ends or satisfies the predicate. */
    CompletableFuture<Reply> exchange(ByteBuffer request, Predicate<Reply> sufficient) {
        output = request;
        enough = sufficient;
        reply = new Reply();
        result = new CompletableFuture<>();
        advance();
        return result;
    }

    boolean isOpen() {
        return channel.isOpen();
    }

    void close() {
        try {
            channel.close();
        } catch (IOException e) {
            Threads.log(Level.DEBUG, "cannot close a connection", e);
        }
    }

    private void advance() {
        try {
            if (channel.isOpen() && channel.finishConnect()) {
                transfer();
            }
        } catch (IOException | RuntimeException | Error e) {
            close();
            result.completeExceptionally(e);
        }
    }

    private void transfer() throws IOException {
        for (int i = 0; i < READS_PER_ROUND; i++) {
            ByteBuffer data = wire.transfer(output);
            if (data != null && !data.hasRemaining()) {
                key.interestOps(wire.interest(output));
                return;
            }
            if (result.isDone() || data == null && !reply.endsAtClose()) {
                throw new IOException("the connection was closed");
            }
            if (data == null || reply.parse(data) || enough.test(reply)) {
                finish(data != null && !data.hasRemaining() && !output.hasRemaining() && reply.reusable());
                return;
            }
        }
        Loop.execute(this::advance);
    }

    private void finish(boolean reusable) {
        try {
            ByteBuffer surplus = reusable ? wire.transfer(output) : null; // TLS may have buffered further records
            if (surplus == null || surplus.hasRemaining()) {
                close();
            } else {
                key.interestOps(wire.interest(output));
            }
        } catch (IOException e) {
            close(); // the response is still valid
        }
        idleSince = Clock.now();
        result.complete(reply);
    }
}
