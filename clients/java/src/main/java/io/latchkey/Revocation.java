package io.latchkey;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** Closes a session at the server. It retries while the lease may last, because its entries block other clients. */
record Revocation(Transport transport, String session, String subject, long deadline) {
    /**
     * Sends the preceding requests, whatever their results, and then closes the session. It completes at the first
     * definite response. After a denial, the retries continue in the background.
     */
    CompletableFuture<Void> run(List<Request> preceding) {
        CompletableFuture<?>[] sent = preceding.stream().map(request -> transport
                .send(request, transport.closed, (deadline - Clock.now()) / 2).exceptionally(e -> null))
                .toArray(CompletableFuture<?>[]::new);
        return CompletableFuture.allOf(sent).thenCompose(unused -> attempt(Pacing.FIRST_PAUSE)).exceptionally(e -> {
            Threads.log(Level.WARNING,
                    "cannot release " + subject + "; it may last until its lease ends: " + Loop.cause(e), null);
            return null;
        });
    }

    private CompletableFuture<Void> attempt(long pause) {
        return transport.send(Request.closeSession(session), transport.closed, deadline - Clock.now())
                .thenAccept(response -> {
                    if (response.status() != 200 && Clock.now() + pause < deadline) {
                        Loop.after(Pacing.earlier(pause), () -> attempt(Math.min(2 * pause, Pacing.MAX_PATIENCE)));
                    }
                    response.require();
                });
    }
}
