package io.latchkey;

import java.sql.SQLNonTransientException;

/**
 * A later holder has written to the resource. Roll back, and do not retry with the same token.
 *
 * <p>It is an SQLException, so that the caller's existing handler rolls the transaction back.
 */
@SuppressWarnings("exports") // java.sql is optional
public final class StaleTokenException extends SQLNonTransientException {
    private static final long serialVersionUID = 1L;

    private final String resource;
    private final long token;
    private final long newest;

    StaleTokenException(String resource, long token, long newest) {
        super("stale fencing token: resource \"" + resource + "\" has seen token " + newest + ", got " + token);
        this.resource = resource;
        this.token = token;
        this.newest = newest;
    }

    /** Returns the name of the resource. */
    public String resource() {
        return resource;
    }

    /** Returns the rejected token. */
    public long token() {
        return token;
    }

    /** Returns the highest token that the resource has seen. */
    public long newest() {
        return newest;
    }
}
