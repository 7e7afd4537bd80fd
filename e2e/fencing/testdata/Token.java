import io.latchkey.Grant;
import io.latchkey.LatchkeyClient;
import java.time.Duration;

/** Waits for a lock and prints its token. The arguments are an endpoint and the lock's name. */
public final class Token {
    public static void main(String[] args) throws InterruptedException {
        try (LatchkeyClient client = LatchkeyClient.create(args[0]);
                Grant grant = client.lock(args[1], Duration.ofMinutes(1))) {
            System.out.println(grant.token());
        }
    }
}
