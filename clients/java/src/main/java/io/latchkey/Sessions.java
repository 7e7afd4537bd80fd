package io.latchkey;

import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** The open sessions of a client. */
final class Sessions {
    /** Fires when the client starts to close. */
    final Signal closing = new Signal();

    private final Transport transport;
    private final Set<Session> open = new HashSet<>();

    Sessions(Transport transport) {
        this.transport = transport;
    }

    /** Opens a session on the shard of a name. If the call fails, any session that it created expires unused. */
    Session open(String name, String subject, long ttl) throws InterruptedException {
        Response opened = transport.call(Request.openSession(name, ttl), closing);
        Session session = new Session(transport, subject, opened, this::remove);
        synchronized (this) {
            closing.check();
            open.add(session);
        }
        session.start();
        return session;
    }

    /** Closes all sessions, and waits for them for at most the request timeout. */
    void close() {
        closing.fire(LatchkeyException::closed);
        List<Session> all;
        synchronized (this) {
            all = List.copyOf(open);
        }
        long deadline = Clock.now() + transport.timeout;
        all.forEach(Session::evict);
        for (Session session : all) {
            Threads.awaitUninterruptibly(session.closed, deadline);
            session.ended.fire(LatchkeyException::closed); // a leader's task may still be running
        }
    }

    private synchronized void remove(Session session) {
        open.remove(session);
    }
}
