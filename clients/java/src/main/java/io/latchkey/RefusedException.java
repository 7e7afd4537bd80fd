package io.latchkey;

import java.io.IOException;

/** An attempt failed because the server is overloaded, or a quota's write rate is exceeded. */
final class RefusedException extends IOException {
    private static final long serialVersionUID = 1L;
    private static final long MAX_SECONDS = 30;

    /** The delay that the server asks for in nanoseconds, or 0. */
    final long retryAfter;

    RefusedException(String message, String header) {
        super(message);
        retryAfter = header.matches("[0-9]{1,18}") ? Math.min(Long.parseLong(header), MAX_SECONDS) * Clock.SECOND : 0;
    }
}
