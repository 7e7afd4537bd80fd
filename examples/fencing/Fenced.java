import io.latchkey.Fence;
import io.latchkey.Grant;
import io.latchkey.LatchkeyClient;
import io.latchkey.StaleTokenException;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Duration;

/**
 * Updates a PostgreSQL row under a lock, and checks the fencing token in the same transaction.
 * The argument is a JDBC URL. docs/develop/fencing.md has the tables and the commands.
 */
public class Fenced {
    /** Makes one fenced write. */
    public static void main(String[] args) throws InterruptedException, SQLException {
        try (Connection db = DriverManager.getConnection(args[0]);
                LatchkeyClient client = LatchkeyClient.create("127.0.0.1:2379");
                Grant grant = client.lock("accounts/7", Duration.ofSeconds(10))) {
            System.out.println("writing with token " + grant.token());
            db.setAutoCommit(false); // the check and the write must share one transaction
            try (PreparedStatement update = db.prepareStatement("UPDATE account SET owner = ? WHERE id = 7")) {
                Fence.check(db, "accounts/7", grant.token());
                update.setString(1, "carol");
                update.executeUpdate();
                db.commit();
            } catch (SQLException e) {
                db.rollback();
                throw e;
            }
        } catch (StaleTokenException e) {
            System.err.println("a later holder has written, so this write was rolled back");
            System.exit(1);
        }
    }
}
