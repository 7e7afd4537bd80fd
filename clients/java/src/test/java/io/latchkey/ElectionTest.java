package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class ElectionTest extends WithServer {
    private static final Duration TTL = Duration.ofMinutes(2);

    @Test
    void resultAndFailureResign() throws Exception {
        assertEquals("caf\u00e9", client.lead(name, "caf\u00e9", TTL, term -> {
            JsonNode etcd = server.post("/v3/election/leader", "{'name':'%s'}", Json.encode(name)).path("kv");
            assertEquals(name + "/" + Long.toHexString(etcd.path("lease").asLong()), Json.decode(etcd.path("key")));
            assertEquals(term.token(), client.leader(name).orElseThrow().token());
            return Json.decode(etcd.path("value"));
        }));
        assertEquals(Optional.empty(), client.leader(name));
        assertThrows(IOException.class, () -> client.lead(name, "", TTL, term -> {
            throw new IOException();
        }));
        assertEquals(Optional.empty(), client.leader(name));
    }

    @Test
    void emptyValueNamesTheProcess() throws Exception {
        String value = client.lead(name, "", TTL, term -> client.leader(name).orElseThrow().value());
        assertTrue(value.endsWith(":" + ProcessHandle.current().pid()), value);
    }

    @Test
    void campaignsAgainAfterALoss() throws Exception {
        BlockingQueue<Long> terms = new LinkedBlockingQueue<>();
        AtomicInteger runs = new AtomicInteger();
        Job<String> leader = Job.start(() -> client.lead(name, "a", SHORT_TTL, term -> {
            terms.add(term.token());
            if (runs.incrementAndGet() == 1) {
                Thread.sleep(Long.MAX_VALUE);
            }
            return "second term";
        }));
        long first = terms.take();
        server.forceRelease(name, first);
        assertEquals("second term", leader.get());
        assertTrue(terms.take() > first);
    }

    @Test
    void leadsUntilTheStoppedTaskHasReturned() throws Exception {
        for (boolean byClose : List.of(false, true)) {
            Semaphore progress = new Semaphore(0);
            Semaphore finish = new Semaphore(0);
            Job<Object> leader = Job.start(() -> client.lead(name, "a", TTL, term -> {
                progress.release();
                assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
                assertFalse(term.isHeld());
                progress.release();
                finish.acquire();
                return null;
            }));
            progress.acquire();
            new Thread(byClose ? client::close : leader.thread()::interrupt).start();
            progress.acquire();
            Thread.sleep(100); // an early resignation would arrive
            assertEquals(1, server.tokens(name, "holders").size());
            finish.release();
            assertEquals(byClose ? LatchkeyException.class : InterruptedException.class,
                    leader.failure(Exception.class).getClass());
            eventually(() -> server.tokens(name, "holders").isEmpty());
        }
    }

    @Test
    void waitingCandidatePollsOnOneConnectionAndKeepsItsPosition() throws Exception {
        Grant leader = client.lock(name, LONG);
        try (Link link = new Link(server.port);
                LatchkeyClient own = LatchkeyClient.builder(link.address).refresh(50 * Clock.MILLISECOND).build()) {
            Job<Long> waiter = Job.start(() -> own.lead(name, "", TTL, Grant::token));
            long token = server.awaitWaiters(name, 1).get(0);
            eventually(() -> link.acquires.get() > 10);
            assertTrue(link.dials.get() < 5, link.dials + " connections");
            leader.close();
            assertEquals(token, waiter.get());
            assertEquals(Set.of("sessions", "acquire", "close"), Set.copyOf(link.takeCalls()));
        }
    }

    @Test
    void observerSeesEachLeader() throws Exception {
        BlockingQueue<String> seen = new LinkedBlockingQueue<>();
        Job<Object> observer = Job.start(() -> {
            client.observeLeader(name, leader -> seen.add(leader.map(Leader::value).orElse("nobody")));
            return null;
        });
        assertEquals("nobody", seen.take());
        Job<String> second = client.lead(name, "a", TTL, term -> {
            assertEquals("a", seen.take());
            Job<String> rival = Job.start(() -> client.lead(name, "b", TTL, next -> seen.take()));
            server.awaitWaiters(name, 1);
            return rival;
        });
        assertEquals("b", second.get());
        assertEquals("nobody", seen.take());
        client.close();
        observer.failure(LatchkeyException.class);
    }

    @Test
    void watchReportsAnEvent() throws Exception {
        long token = client.lock(name, LONG).token();
        ObjectNode watch = Json.object();
        watch.putObject("create_request").put("key", Json.encode(name + "/")).put("range_end", Json.encode(name + "0"))
                .put("start_revision", token);
        Endpoint endpoint = new Endpoint("http://" + server.address, null, null);
        assertTrue(new Call<>(new Signal(), abort -> endpoint.watch(new Http.Route(0, false, abort),
                Request.watch(watch))).await());
    }
}
