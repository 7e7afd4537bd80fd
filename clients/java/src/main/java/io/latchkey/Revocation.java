package io.latchkey;

import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;

/** Closes a session at the server. It retries while the lease may last, because its entries block other clients. */
record Revocation(Transport transport, Request close, String subject, long deadline) {
    /** Completes at the first definite response. After a denial, the retries continue in the background. */
    CompletableFuture<Void> run() {
        return attempt(Pacing.FIRST_PAUSE).exceptionally(e -> {
            Threads.log(Level.WARNING,
                    "cannot release " + subject + "; it may last until its lease ends: " + Loop.cause(e), null);
            return null;
        });
    }

    private CompletableFuture<Void> attempt(long pause) {
        return transport.send(close, transport.closed, deadline - Clock.now()).thenAccept(response -> {
            if (response.status() != 200 && Clock.now() + pause < deadline) {
                Loop.after(Pacing.earlier(pause), () -> attempt(Math.min(2 * pause, Pacing.MAX_PATIENCE)));
            }
            response.require();
        });
    }
}
