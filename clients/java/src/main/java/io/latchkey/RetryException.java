package io.latchkey;

import java.io.IOException;

/** An attempt got a response after which another attempt may succeed. */
final class RetryException extends IOException {
    private static final long serialVersionUID = 1L;
    private static final long MAX_SECONDS = 30;

    /** Null if the response has no error code. */
    final String code;
    /** Whether the server is overloaded, or a quota's write rate is exceeded. */
    final boolean refused;
    /** The delay that the server asks for in nanoseconds, or 0. */
    final long retryAfter;

    RetryException(String message, String code, Reply reply) {
        this(message, code, reply.status(), reply);
    }

    RetryException(Response response, Reply reply) {
        this(response.message(), response.code(), response.status(), reply);
    }

    private RetryException(String message, String code, int status, Reply reply) {
        super(message);
        this.code = code;
        refused = status == 429;
        String header = reply.header("retry-after");
        retryAfter = header.matches("[0-9]{1,18}") ? Math.min(Long.parseLong(header), MAX_SECONDS) * Clock.SECOND : 0;
    }
}
