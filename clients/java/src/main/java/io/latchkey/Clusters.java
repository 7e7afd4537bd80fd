package io.latchkey;

import java.net.InetAddress;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedSet;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * The cluster check of docs/design/cluster-check.md. It records the cluster of each address, and trusts a cluster only
 * while the records name no other. It is used on the loop, and its times are in nanoseconds.
 */
final class Clusters {
    /** How long a call waits for a survey, beside two round trips, and how long the survey continues. */
    private static final long SURVEY_WAIT = 250 * Clock.MILLISECOND;
    private static final long SURVEY_TIMEOUT = 10 * Clock.SECOND;
    /** How long a silent address keeps its record. */
    private static final long RECORD_LIFETIME = 600 * Clock.SECOND;
    /** The least time between two surveys while no cluster is trusted: at first, and at most. */
    private static final long MIN_BACKOFF = 250 * Clock.MILLISECOND;
    private static final long MAX_BACKOFF = 4 * Clock.SECOND;
    /** The time between two background surveys of the addresses that have never responded. */
    private static final long DISCOVERY_INTERVAL = 60 * Clock.SECOND;

    /** Runs when a response ends the trust in a cluster. */
    Runnable onDistrust = () -> { };

    private final Transport transport;
    private final List<Surveyed> endpoints;
    private final Map<Source, String> records = new HashMap<>();
    /** The start of the first survey since an address's last response. */
    private final Map<Source, Long> silentSince = new HashMap<>();
    /** They abort the running surveys. */
    private final Set<Signal> surveys = new HashSet<>();
    /** Completes when calls no longer wait for the latest survey. */
    private CompletableFuture<Void> surveyed = CompletableFuture.completedFuture(null);
    /** Null while no cluster is trusted. */
    private String trusted;
    /** The last trusted cluster, or null. */
    private String former;
    private long formerNamedAt = Long.MIN_VALUE;
    /** Whether an address of that cluster has named another. */
    private boolean displaced;
    /** The sender of the latest response. */
    private Source latest;
    private long backoff = MIN_BACKOFF;
    private long surveyAt = Long.MIN_VALUE;
    private long discoverAt = Long.MIN_VALUE;

    /** An endpoint. Its string is its URL. */
    interface Surveyed {
        CompletableFuture<List<InetAddress>> resolve();

        /** Asks an address for its cluster, and passes any response to {@link Clusters#record}. */
        CompletableFuture<?> identify(InetAddress address, Signal abort);
    }

    private record Source(Surveyed endpoint, InetAddress address) {
    }

    Clusters(Transport transport, List<Surveyed> endpoints) {
        this.transport = transport;
        this.endpoints = endpoints;
    }

    /** Notes the cluster that a response has named. */
    void record(Surveyed endpoint, InetAddress address, String cluster) {
        latest = new Source(endpoint, address);
        String before = records.put(latest, cluster);
        silentSince.remove(latest);
        if (cluster.equals(former)) {
            formerNamedAt = transport.now();
        } else if (before != null && before.equals(former)) {
            displaced = true;
        }
        if (trusted != null && !cluster.equals(trusted)) {
            trusted = null;
            onDistrust.run();
        }
    }

    /** The cluster is null if a session's node has named none. */
    boolean trusts(String cluster) {
        return cluster == null || cluster.equals(trusted);
    }

    /**
     * Fails with DifferentClustersException unless a session's cluster is trusted.
     *
     * @param cluster null if the session's node has named none
     * @param took the duration of the request that opened the session
     */
    CompletableFuture<Void> admit(String cluster, long took) {
        long now = transport.now();
        if (trusts(cluster)) {
            if (cluster != null && now >= discoverAt) {
                survey(Set.copyOf(records.keySet()));
            }
            return CompletableFuture.completedFuture(null);
        }
        if (now >= surveyAt) {
            long wait = SURVEY_WAIT + 2 * took;
            surveyAt = now + Math.max(wait, backoff);
            backoff = Math.min(2 * backoff, MAX_BACKOFF);
            // The address that has just named this cluster need not be asked again.
            CompletableFuture<Void> done = survey(cluster.equals(records.get(latest)) ? Set.of(latest) : Set.of());
            transport.schedule(wait, () -> done.complete(null));
            surveyed = done;
        }
        return surveyed.thenRun(() -> decide(cluster));
    }

    void close() {
        List.copyOf(surveys).forEach(abort -> abort.fire(LatchkeyException::closed));
    }

    private void decide(String cluster) {
        long now = transport.now();
        records.keySet().removeIf(source -> now - silentSince.getOrDefault(source, now) > RECORD_LIFETIME);
        silentSince.keySet().retainAll(records.keySet());
        if (!records.values().stream().allMatch(cluster::equals)) {
            throw new DifferentClustersException(describe(cluster));
        }
        trusted = cluster;
        former = cluster;
        displaced = false;
        backoff = MIN_BACKOFF;
        surveyAt = Long.MIN_VALUE;
    }

    private String describe(String own) {
        Map<String, SortedSet<String>> urls = new TreeMap<>(Map.of(own, new TreeSet<>()));
        records.forEach((source, cluster) -> urls.computeIfAbsent(cluster, key -> new TreeSet<>()).add(source.endpoint()
                + (clustersOf(source.endpoint()).size() > 1 ? " at " + source.address().getHostAddress() : "")));
        StringJoiner message = new StringJoiner("; ", "the endpoints belong to different clusters: ",
                "; list only one cluster's nodes");
        urls.forEach((cluster, list) -> message.add(
                "cluster " + cluster + " has " + (list.isEmpty() ? "no endpoint any more" : String.join(", ", list))));
        return message.toString();
    }

    private Set<String> clustersOf(Surveyed endpoint) {
        return records.keySet().stream().filter(source -> source.endpoint() == endpoint).map(records::get)
                .collect(Collectors.toSet());
    }

    /** Asks all addresses but the known ones. Completing the result does not end the survey. */
    private CompletableFuture<Void> survey(Set<Source> known) {
        long began = transport.now();
        String old = former;
        discoverAt = began + DISCOVERY_INTERVAL;
        records.keySet().stream().filter(source -> !known.contains(source))
                .forEach(source -> silentSince.putIfAbsent(source, began));
        Signal abort = new Signal();
        surveys.add(abort);
        Future<?> timer = transport.schedule(SURVEY_TIMEOUT, () -> abort.fire(LatchkeyException::cancelled));
        CompletableFuture<Void> done = new CompletableFuture<>();
        settled(endpoints.stream().map(endpoint -> askAll(endpoint, known, abort))).thenRun(() -> {
            timer.cancel(false);
            surveys.remove(abort);
            if (displaced && former.equals(old) && formerNamedAt < began
                    && known.stream().map(records::get).noneMatch(old::equals)) {
                records.values().removeIf(old::equals); // that cluster has been replaced
            }
            done.complete(null);
        });
        return done;
    }

    private CompletableFuture<Void> askAll(Surveyed endpoint, Set<Source> known, Signal abort) {
        return endpoint.resolve().thenCompose(addresses -> settled(addresses.stream()
                .filter(address -> !known.contains(new Source(endpoint, address)))
                .map(address -> endpoint.identify(address, abort))).thenRun(() -> noteMove(endpoint, addresses)));
    }

    /** A restored cluster may have the old names, but new addresses. */
    private void noteMove(Surveyed endpoint, List<InetAddress> current) {
        Set<String> named = current.stream().map(address -> new Source(endpoint, address)).filter(records::containsKey)
                .map(records::get).collect(Collectors.toSet());
        displaced |= !named.isEmpty() && !named.contains(former) && clustersOf(endpoint).contains(former);
    }

    /** Completes when all have succeeded or failed. */
    private static CompletableFuture<Void> settled(Stream<CompletableFuture<?>> futures) {
        return CompletableFuture.allOf(futures.toArray(CompletableFuture<?>[]::new)).exceptionally(e -> null);
    }
}
