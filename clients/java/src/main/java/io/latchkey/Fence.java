package io.latchkey;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Objects;

/**
 * Checks fencing tokens in PostgreSQL, on the same table as the Go and Python clients.
 *
 * <p>On the module path, the caller must declare {@code requires java.sql}.
 */
@SuppressWarnings("exports") // java.sql is optional
public final class Fence {
    /** An idempotent statement that creates the table of {@link #check}. */
    public static final String MIGRATION = "CREATE TABLE IF NOT EXISTS latchkey_fence (\n"
            + "\tresource           TEXT   PRIMARY KEY,\n"
            + "\tlast_fencing_token BIGINT NOT NULL CHECK (last_fencing_token > 0)\n"
            + ");\n";

    private static final String RAISE = "INSERT INTO latchkey_fence AS f (resource, last_fencing_token) VALUES (?, ?)"
            + " ON CONFLICT (resource) DO UPDATE SET last_fencing_token = EXCLUDED.last_fencing_token"
            + " WHERE f.last_fencing_token <= EXCLUDED.last_fencing_token";
    private static final String NEWEST = "SELECT last_fencing_token FROM latchkey_fence WHERE resource = ?";

    private Fence() {
    }

    /**
     * Records the token of a resource in the caller's transaction. Call it before the writes, and roll back after any
     * exception. The resource's row stays locked until the transaction ends, which serializes the writers.
     *
     * <p>At REPEATABLE READ or SERIALIZABLE, a concurrent writer causes a serialization failure (SQLSTATE 40001).
     *
     * @throws StaleTokenException if a higher token is recorded
     * @throws IllegalArgumentException if the token is not positive
     * @throws IllegalStateException if the connection is in auto-commit mode
     */
    public static void check(Connection connection, String resource, long token) throws SQLException {
        Objects.requireNonNull(connection, "connection");
        Json.checkText(resource, "resource");
        if (token <= 0) {
            throw new IllegalArgumentException("token must be positive, but is " + token);
        }
        if (connection.getAutoCommit()) {
            throw new IllegalStateException(
                    "the fencing check must run in the transaction of the write; call setAutoCommit(false) first");
        }
        try (PreparedStatement raise = connection.prepareStatement(RAISE)) {
            raise.setString(1, resource);
            raise.setLong(2, token);
            if (raise.executeUpdate() == 0) {
                throw new StaleTokenException(resource, token, newest(connection, resource));
            }
        }
    }

    private static long newest(Connection connection, String resource) throws SQLException {
        try (PreparedStatement select = connection.prepareStatement(NEWEST)) {
            select.setString(1, resource);
            try (ResultSet row = select.executeQuery()) {
                return row.next() ? row.getLong(1) : 0;
            }
        }
    }
}
