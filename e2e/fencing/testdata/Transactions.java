import io.latchkey.Fence;
import io.latchkey.StaleTokenException;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.Scanner;

/** Runs the commands of languages_test.go. The argument is a JDBC URL. */
public final class Transactions {
    public static void main(String[] args) throws SQLException {
        try (Connection connection = DriverManager.getConnection(args[0]);
                Scanner in = new Scanner(System.in, StandardCharsets.UTF_8)) {
            connection.setAutoCommit(false);
            while (in.hasNext()) {
                try {
                    run(connection, in.next(), in.nextLine().strip());
                    System.out.println("ok");
                } catch (StaleTokenException e) {
                    System.out.println("stale " + e.token() + " " + e.newest());
                } catch (IllegalArgumentException | IllegalStateException e) {
                    System.out.println("invalid " + e.getMessage());
                }
            }
        }
    }

    private static void run(Connection connection, String command, String argument) throws SQLException {
        switch (command) {
            case "check" -> {
                String[] words = argument.split(" ", 2);
                Fence.check(connection, words[1], Long.parseLong(words[0]));
            }
            case "migrate" -> connection.createStatement().execute(Fence.MIGRATION);
            case "exec" -> connection.createStatement().execute(argument);
            case "autocommit" -> connection.setAutoCommit(true);
            case "commit" -> connection.commit();
            default -> connection.rollback();
        }
    }
}
