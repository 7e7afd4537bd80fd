package io.latchkey;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;

/** A TCP proxy whose connections can fail. */
final class Link implements AutoCloseable {
    /** As long as the field that it replaces, so that Content-Length stays valid. */
    private static final String UNKNOWN_MINIMUM = "unknown_duration";

    final String address;
    /** The server of new connections. */
    volatile int port;
    /** While set, new connections are silent. */
    volatile boolean down;
    /** While set, the server rejects every hold_at_least_ms, as it otherwise does above 365 days. */
    volatile boolean rejectsMinimum;
    /** While set, a connection turns silent at its next acquire. */
    volatile boolean dropAcquires;
    /** While set, a connection turns silent at the next response to an acquire. */
    volatile boolean dropGrants;
    /** Counts the acquires that were forwarded or dropped. */
    final AtomicInteger acquires = new AtomicInteger();
    /** The last path element of a request whose next response closes the connection, or null. */
    final AtomicReference<String> loseResponse = new AtomicReference<>();
    final AtomicInteger dials = new AtomicInteger();
    /** The last path element of each request to the lock API. */
    final Queue<String> calls = new ConcurrentLinkedQueue<>();
    private final InetAddress loopback = InetAddress.getByName("127.0.0.1");
    private final ServerSocket listener = new ServerSocket(0, 500, loopback);
    private final Set<Connection> open = ConcurrentHashMap.newKeySet();

    private final class Connection {
        final Socket client;
        final Socket server;
        volatile boolean silent = down;
        volatile boolean droppedData;
        /** Whether the last request is an acquire without a response. */
        volatile boolean waiting;
        volatile String call = "";

        Connection(Socket client) throws IOException {
            this.client = client;
            server = new Socket(loopback, port);
            client.setTcpNoDelay(true);
            server.setTcpNoDelay(true);
        }

        Void pump(Socket from, Socket to) throws IOException {
            try (from; to) {
                byte[] buffer = new byte[8192];
                for (int n = from.getInputStream().read(buffer); n >= 0; n = from.getInputStream().read(buffer)) {
                    String data = new String(buffer, 0, n, StandardCharsets.ISO_8859_1);
                    if (data.startsWith("POST /api/v1/")) {
                        String path = data.split(" ", 3)[1];
                        call = path.substring(path.lastIndexOf('/') + 1);
                        calls.add(call);
                    }
                    if (from == server && call.equals(loseResponse.get())) {
                        loseResponse.set(null);
                        return null;
                    }
                    if (data.startsWith("POST /api/v1/locks/acquire")) {
                        waiting = true;
                        if (dropAcquires) {
                            silent = true;
                        }
                        acquires.incrementAndGet();
                    }
                    if (from == server) {
                        if (waiting && dropGrants) {
                            silent = true;
                        }
                        waiting = false;
                        data = data.replace(UNKNOWN_MINIMUM, "hold_at_least_ms");
                    } else if (rejectsMinimum) {
                        data = data.replace("hold_at_least_ms", UNKNOWN_MINIMUM);
                    }
                    if (silent) {
                        droppedData = true;
                    } else {
                        to.getOutputStream().write(data.getBytes(StandardCharsets.ISO_8859_1));
                    }
                }
            } finally {
                open.remove(this);
            }
            return null;
        }
    }

    Link(int serverPort) throws IOException {
        port = serverPort;
        address = "127.0.0.1:" + listener.getLocalPort();
        Job.start(() -> {
            while (true) {
                Connection connection = new Connection(listener.accept());
                open.add(connection);
                dials.incrementAndGet();
                Job.start(() -> connection.pump(connection.client, connection.server));
                Job.start(() -> connection.pump(connection.server, connection.client));
            }
        });
    }

    /** Removes and returns the calls so far. It omits those that a stall of the machine can add. */
    List<String> takeCalls() {
        List<String> taken = new ArrayList<>();
        while (!calls.isEmpty()) {
            taken.add(calls.remove());
        }
        taken.removeAll(List.of("renew", "renewals", "validate"));
        return taken;
    }

    int connections() {
        return open.size();
    }

    long waiting() {
        return open.stream().filter(connection -> connection.waiting).count();
    }

    /** Reports whether a connection that has dropped data is still open. */
    boolean hasStuckConnection() {
        return open.stream().anyMatch(connection -> connection.droppedData);
    }

    /** Makes the open connections drop all data. */
    void silence() {
        open.forEach(connection -> connection.silent = true);
    }

    void reset() throws IOException {
        for (Connection connection : Set.copyOf(open)) {
            connection.client.close();
            connection.server.close();
        }
    }

    @Override
    public void close() throws IOException {
        listener.close();
        reset();
    }
}
