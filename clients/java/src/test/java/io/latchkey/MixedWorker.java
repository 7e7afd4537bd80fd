package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;

/** The Java party of e2e/mixed: a JSON command per input line, a JSON result per output line. */
public final class MixedWorker {
    private static final ObjectMapper JSON = new ObjectMapper();

    private final LatchkeyClient client;
    private Grant grant;

    private MixedWorker(LatchkeyClient client) {
        this.client = client;
    }

    /** Takes the endpoints as its argument, and runs until the input ends. */
    public static void main(String[] args) throws IOException, InterruptedException {
        try (LatchkeyClient client = LatchkeyClient.builder(args[0]).ordered().build()) {
            MixedWorker worker = new MixedWorker(client);
            BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
            System.out.println(JSON.createObjectNode());
            for (String line = in.readLine(); line != null; line = in.readLine()) {
                try {
                    System.out.println(worker.run(JSON.readTree(line)));
                } catch (LatchkeyException e) {
                    System.out.println(error(e.getClass().getSimpleName().replace("Exception", ""), e.getMessage()));
                }
            }
        }
    }

    private ObjectNode run(JsonNode command) throws InterruptedException {
        switch (command.path("do").asText()) {
            case "acquire" -> grant = acquire(command.path("name").asText(), command.path("options"));
            case "release" -> grant.close();
            case "check" -> grant.check();
            default -> throw new IllegalArgumentException("unknown command " + command);
        }
        if (grant == null) {
            return error("NotAcquired", "");
        }
        long now = System.currentTimeMillis(); // read first, so a delay can only make the lease look shorter
        return JSON.createObjectNode().put("token", grant.token()).put("until_ms", now + grant.remaining().toMillis())
                .put("held", grant.isHeld());
    }

    private Grant acquire(String name, JsonNode given) throws InterruptedException {
        LockOptions options = LockOptions.ttl(seconds(given.path("ttl")));
        if (given.path("shared").asBoolean()) {
            options = options.shared();
        }
        if (given.has("capacity")) {
            options = options.permits(given.path("permits").asInt(), given.path("capacity").asInt());
        }
        return client.tryLock(name, options, seconds(given.path("timeout"))).orElse(null);
    }

    private static Duration seconds(JsonNode number) {
        return Duration.ofNanos((long) (number.asDouble() * 1e9));
    }

    private static ObjectNode error(String kind, String message) {
        return JSON.createObjectNode().put("error", kind).put("message", message);
    }
}
