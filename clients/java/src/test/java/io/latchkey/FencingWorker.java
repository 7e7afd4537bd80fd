package io.latchkey;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;

/**
 * The writer of e2e/fencing: {@code ENDPOINTS JDBC_URL LOCK fenced|unfenced NAME}. It acquires the lock, checks it,
 * and then writes one line of its input to a PostgreSQL row.
 */
public final class FencingWorker {
    private FencingWorker() {
    }

    /** Prints one line per event. */
    public static void main(String[] args) throws IOException, InterruptedException, SQLException {
        String name = args[4];
        try (Connection db = DriverManager.getConnection(args[1]);
                LatchkeyClient client = LatchkeyClient.create(args[0])) {
            try (Grant grant = client.lock(args[2], Duration.ofSeconds(3))) {
                grant.check();
                System.out.println(name + " holds " + grant.token());
                String owner = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8)).readLine();
                boolean wrote = args[3].equals("fenced") ? writeFenced(db, grant, owner) : overwrite(db, owner);
                System.out.println(name + (wrote ? " wrote " + owner : " refused"));
            }
            System.out.println(name + " released");
        } catch (LockLostException e) {
            System.out.println(name + " lost");
        }
    }

    static void setOwner(Connection db, Grant grant, String owner) throws SQLException {
        db.setAutoCommit(false);
        try (PreparedStatement update = db.prepareStatement("UPDATE account SET owner = ? WHERE id = 7")) {
            Fence.check(db, "accounts/7", grant.token()); // throws StaleTokenException if a later holder has written
            update.setString(1, owner);
            update.executeUpdate();
            db.commit();
        } catch (SQLException e) {
            db.rollback();
            throw e;
        }
    }

    private static boolean writeFenced(Connection db, Grant grant, String owner) throws SQLException {
        try (Statement migration = db.createStatement()) {
            migration.execute(Fence.MIGRATION);
            setOwner(db, grant, owner);
            return true;
        } catch (StaleTokenException e) {
            return false;
        }
    }

    private static boolean overwrite(Connection db, String owner) throws SQLException {
        try (PreparedStatement update = db.prepareStatement("UPDATE account SET owner = ? WHERE id = 7")) {
            update.setString(1, owner);
            return update.executeUpdate() == 1;
        }
    }
}
