package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.ConnectException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** The cluster check, in virtual time. e2e/contract runs it on real clusters. */
class ClustersTest {
    private final Simulation time = new Simulation();
    private final List<Node> nodes = new ArrayList<>();
    private Clusters clusters;
    private String message;

    /** An endpoint with one address. A null cluster refuses connections. */
    private final class Node implements Clusters.Surveyed {
        final int number = nodes.size();
        InetAddress address;
        String cluster;
        double latency = Simulation.FAST;
        int asked;

        @Override
        public CompletableFuture<List<InetAddress>> resolve() {
            return CompletableFuture.completedFuture(List.of(address));
        }

        @Override
        public CompletableFuture<?> identify(InetAddress unused, Signal abort) {
            asked++;
            CompletableFuture<Void> result = new CompletableFuture<>();
            abort.add(() -> result.cancel(false));
            time.schedule((long) (latency * Clock.SECOND), () -> {
                if (cluster == null) {
                    result.completeExceptionally(new ConnectException());
                } else if (!result.isDone()) {
                    clusters.record(this, address, cluster);
                    result.complete(null);
                }
            });
            return result;
        }

        @Override
        public String toString() {
            return "node" + number;
        }
    }

    @AfterEach
    void close() {
        time.close();
    }

    @Test
    void callsShareOneSurvey() throws Exception {
        start("a", "a", "a");
        for (int i = 0; i < 10; i++) {
            admit(0);
        }
        assertTrue(admits(0));
        time.sleep(120);
        assertTrue(admits(0));
        assertEquals(List.of(0, 1, 1), nodes.stream().map(node -> node.asked).toList());
    }

    @Test
    void twoClustersAreRefusedWithBackoff() throws Exception {
        start("a", "b", "a");
        for (int i = 0; i < 200; i++) {
            assertFalse(admits(0));
            time.sleep(0.1);
        }
        assertTrue(message.contains("different clusters: cluster a has node0, node2; cluster b has node1"), message);
        assertTrue(nodes.get(1).asked < 12);
    }

    @Test
    void lateResponseEndsTheTrust() throws Exception {
        start("a", "b");
        nodes.get(1).latency = 5;
        assertTrue(admits(0));
        assertTrue(time.seconds() < 0.3);
        time.sleep(5);
        assertFalse(admits(0));
    }

    @Test
    void addressThatNeverRespondedIsAskedOncePerMinute() throws Exception {
        start("a", null);
        assertTrue(admits(0));
        nodes.get(1).cluster = "b";
        assertEquals(61, secondsUntil(false, 0), 2);
    }

    @Test
    void silentAddressKeepsItsRecordForTenMinutes() throws Exception {
        start("a", null);
        assertTrue(admits(0));
        time.sleep(1000);
        nodes.get(0).cluster = null;
        nodes.get(1).cluster = "b";
        assertEquals(601, secondsUntil(true, 1), 2);
    }

    @Test
    void restoredClusterIsTrustedAlthoughANodeIsFrozen() throws Exception {
        start("a", "a", "a");
        assertTrue(admits(0));
        nodes.forEach(node -> node.cluster = "b");
        nodes.get(2).latency = Simulation.NEVER;
        assertEquals(11, secondsUntil(true, 0), 1);
    }

    @Test
    void restoredClusterMayHaveNewAddresses() throws Exception {
        start("a", "a");
        assertTrue(admits(0));
        for (Node node : nodes) {
            node.cluster = "b";
            node.address = loopback(100 + node.number);
        }
        assertTrue(admits(0));
    }

    @Test
    void clusterThatStillRespondsIsNotReplaced() throws Exception {
        start("a", "a");
        assertTrue(admits(0));
        nodes.get(0).cluster = "b";
        for (int i = 0; i < 30; i++) {
            assertFalse(admits(0));
            time.sleep(1);
        }
    }

    private static InetAddress loopback(int host) throws UnknownHostException {
        return InetAddress.getByAddress(new byte[] {127, 0, 0, (byte) host});
    }

    private void start(String... ids) throws UnknownHostException {
        for (String id : ids) {
            Node node = new Node();
            node.cluster = id;
            node.address = loopback(1 + node.number);
            nodes.add(node);
        }
        clusters = new Clusters(time, List.copyOf(nodes));
    }

    private CompletableFuture<Void> admit(int number) {
        Node node = nodes.get(number);
        clusters.record(node, node.address, node.cluster);
        return clusters.admit(node.cluster, Clock.MILLISECOND);
    }

    private boolean admits(int number) {
        CompletableFuture<Throwable> failure = admit(number).handle((unused, e) -> Loop.cause(e));
        time.await(failure.thenApply(unused -> 0.0));
        if (failure.join() != null) {
            message = assertInstanceOf(DifferentClustersException.class, failure.join()).getMessage();
        }
        return failure.join() == null;
    }

    private double secondsUntil(boolean admitted, int number) {
        double began = time.seconds();
        while (admits(number) != admitted && time.seconds() < began + 3600) {
            time.sleep(1);
        }
        return time.seconds() - began;
    }
}
