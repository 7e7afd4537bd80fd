package io.latchkey;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** The open sessions of a client. */
final class Sessions {
    /** Fires when the client starts to close. */
    final Signal closing = new Signal();

    private final Transport transport;
    private final Set<Session> open = new HashSet<>();

    Sessions(Transport transport) {
        this.transport = transport;
    }

    /** Opens a session on the shard of the first name. If that fails, any session that it created expires unused. */
    CompletableFuture<Session> open(List<String> names, String subject, long ttl, Signal abort) {
        return transport.send(Request.openSession(names.get(0), ttl), abort, transport.timeout).thenApply(opened -> {
            Session session = new Session(transport, names, subject, opened);
            synchronized (this) {
                closing.check();
                open.add(session);
            }
            session.closed.add(() -> remove(session));
            session.renewer.start();
            return session;
        });
    }

    /**
     * Closes all sessions, and then the transport. It waits for the shortest holds and the leaders' work, and then for
     * at most the request timeout. If a leader's work waits for the caller, the close finishes in the background.
     */
    void close() {
        closing.fire(LatchkeyException::closed);
        List<Session> all;
        synchronized (this) {
            all = List.copyOf(open);
        }
        all.forEach(Session::evict);
        all.forEach(Session::awaitShortestHold);
        finishClose(all);
    }

    private void finishClose(List<Session> all) {
        List<Session> stopped = new ArrayList<>();
        List<Session> working = new ArrayList<>();
        for (Session session : all) {
            (session.awaitWork() ? stopped : working).add(session);
        }
        long deadline = Clock.now() + transport.timeout;
        for (Session session : stopped) {
            session.closed.await(deadline);
            session.ended.fire(LatchkeyException::closed); // no renewal may outlast the transport
        }
        if (working.isEmpty()) {
            transport.close();
        } else {
            working.get(0).closing.add(() -> Threads.CALLBACKS.execute(() -> finishClose(working)));
        }
    }

    private synchronized void remove(Session session) {
        open.remove(session);
    }
}
