import io.latchkey.LatchkeyClient;
import io.latchkey.LatchkeyException;
import java.time.Duration;

/**
 * Works while it leads the election "scheduler", and resigns at Ctrl-C or SIGTERM.
 * Start a node, put the client's jars into lib/, and run {@code java -cp 'lib/*' Scheduler.java host-1}
 * in several terminals, each with another name.
 */
public class Scheduler {
    /** Campaigns, and works while this process leads. */
    public static void main(String[] args) throws InterruptedException {
        try (LatchkeyClient client = LatchkeyClient.create("127.0.0.1:2379")) {
            // Without this hook, the next leader would have to wait for the lease to expire.
            Runtime.getRuntime().addShutdownHook(new Thread(client::close));
            client.lead("scheduler", args[0], Duration.ofSeconds(10), term -> {
                while (term.isHeld()) { // the thread is also interrupted if the leadership may be lost
                    System.out.println("leading with token " + term.token());
                    Thread.sleep(1000);
                }
                return null;
            });
        } catch (LatchkeyException e) { // the hook has closed the client, or the error is permanent
            System.err.println("stopped: " + e.getMessage());
        }
    }
}
