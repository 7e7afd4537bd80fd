package io.latchkey;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * Closes a session at the server. It retries while the lease may last, because its entries block other clients.
 *
 * @param lifts end minimum holds. They follow the close, after which no delayed acquire can start one.
 */
record Revocation(Transport transport, String session, String subject, List<Request> lifts, long deadline) {
    /** Completes at the first definite responses. After a denial, the retries continue in the background. */
    CompletableFuture<Void> run() {
        return attempt(Pacing.FIRST_PAUSE).exceptionally(e -> {
            String outcome = lifts.isEmpty() ? "it may last until its lease ends"
                    : "it may stay busy until holdAtLeast has elapsed, although no work ran under it";
            Threads.log(Level.WARNING, "cannot release " + subject + "; " + outcome + ": " + Loop.cause(e), null);
            return null;
        });
    }

    private CompletableFuture<Void> attempt(long pause) {
        return send(Request.closeSession(session)).thenCompose(response -> {
            if (response.status() != 200 && Clock.now() + pause < deadline) {
                Loop.after(Pacing.earlier(pause), () -> attempt(Math.min(2 * pause, Pacing.MAX_PATIENCE)));
            }
            response.require();
            return CompletableFuture.allOf(lifts.stream().map(this::send).toArray(CompletableFuture<?>[]::new));
        });
    }

    private CompletableFuture<Response> send(Request request) {
        return transport.send(request, transport.closed, deadline - Clock.now());
    }
}
