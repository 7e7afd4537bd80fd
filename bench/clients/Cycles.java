import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.latchkey.LatchkeyClient;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.net.URL;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;

/**
 * Runs lock cycles in a closed loop, and prints {@code CYCLES SECONDS CPU_SECONDS}.
 *
 * <p>The arguments are {@code ENDPOINTS WORK CALLERS SECONDS}. WORK is lock, contended, lead or rival.
 */
public final class Cycles {
    private static final Duration TTL = Duration.ofSeconds(60);
    /** The JIT compiler works for several seconds if it shares its cores with the cluster. */
    private static final double WARMUP_SECONDS = 10;
    private static final ObjectMapper JSON = new ObjectMapper();

    private interface Cycle {
        void run(String name) throws Exception;
    }

    private Cycles() {
    }

    /** Runs the load. */
    public static void main(String[] args) throws Exception {
        if (args.length != 4) {
            throw new IllegalArgumentException("usage: Cycles ENDPOINTS WORK CALLERS SECONDS");
        }
        int callers = Integer.parseInt(args[2]);
        ExecutorService threads = Executors.newFixedThreadPool(callers);
        try (LatchkeyClient client = LatchkeyClient.create(args[0])) {
            Cycle cycle = switch (args[1]) {
                case "lock" -> name -> client.lock(name, TTL).close();
                case "contended" -> name -> client.lock("/locks/000/contended", TTL).close();
                case "lead" -> name -> client.lead(name, "value", TTL, term -> null);
                case "rival" -> plainRequests(args[0].split(",")[0], callers);
                default -> throw new IllegalArgumentException("WORK must be lock, contended, lead or rival");
            };
            run(threads, cycle, callers, WARMUP_SECONDS);
            double cpu = cpuSeconds();
            long began = System.nanoTime();
            long cycles = run(threads, cycle, callers, Double.parseDouble(args[3]));
            System.out.printf(Locale.ROOT, "%d %.3f %.3f%n", cycles, (System.nanoTime() - began) / 1e9,
                    cpuSeconds() - cpu);
        } finally {
            threads.shutdownNow();
        }
    }

    private static long run(ExecutorService threads, Cycle cycle, int callers, double seconds) throws Exception {
        long end = System.nanoTime() + (long) (seconds * 1e9);
        List<Callable<Long>> loops = new ArrayList<>();
        for (int caller = 0; caller < callers; caller++) {
            List<String> names = namesOf(caller);
            loops.add(() -> {
                long cycles = 0;
                for (; System.nanoTime() - end < 0; cycles++) {
                    cycle.run(names.get((int) (cycles % names.size())));
                }
                return cycles;
            });
        }
        long total = 0;
        for (Future<Long> loop : threads.invokeAll(loops)) {
            total += loop.get();
        }
        return total;
    }

    /** Returns names that no other caller uses, and that are spread over all shards. */
    private static List<String> namesOf(int caller) {
        List<String> names = new ArrayList<>();
        for (int i = 0; i < 256; i++) {
            names.add(String.format(Locale.ROOT, "/locks/%03d/java-%d", (31 * caller + 67 * i) % 256, caller));
        }
        return names;
    }

    /** Acquires with a lease of its own, and releases. It neither renews nor retries. */
    private static Cycle plainRequests(String endpoint, int callers) throws IOException {
        System.setProperty("http.maxConnections", Integer.toString(callers));
        String base = (endpoint.contains("://") ? endpoint : "http://" + endpoint) + "/api/v1/locks/";
        URL acquire = URI.create(base + "acquire").toURL();
        URL release = URI.create(base + "release").toURL();
        return name -> {
            String id = UUID.randomUUID().toString();
            ObjectNode lock = JSON.createObjectNode().put("lock_key", name).put("client_id", id).put("request_id", id);
            JsonNode grant = post(acquire,
                    lock.deepCopy().put("lease_time_ms", TTL.toMillis()).put("block_time_ms", TTL.toMillis()));
            post(release, lock.put("fencing_token", grant.path("fencing_token").asLong()));
        };
    }

    private static JsonNode post(URL url, ObjectNode body) throws IOException {
        HttpURLConnection connection = (HttpURLConnection) url.openConnection(Proxy.NO_PROXY);
        connection.setDoOutput(true);
        connection.setRequestProperty("Content-Type", "application/json");
        try (OutputStream out = connection.getOutputStream()) {
            out.write(JSON.writeValueAsBytes(body));
        }
        try (InputStream in = connection.getInputStream()) {
            return JSON.readTree(in.readAllBytes());
        }
    }

    private static double cpuSeconds() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos() / 1e9;
    }
}
