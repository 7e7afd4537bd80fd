package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.net.InetAddress;
import java.util.concurrent.Callable;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class AddressesTest {
    @Test
    void lookupThatHangsDelaysNoRequest() throws Exception {
        InetAddress loopback = InetAddress.getLoopbackAddress();
        Semaphore answers = new Semaphore(1);
        Addresses addresses = new Addresses(() -> {
            answers.acquire();
            return new InetAddress[] {loopback};
        });
        Callable<InetAddress> get = () -> new Call<>(new Signal(), abort -> addresses.get(0)).await();
        try {
            eventually(() -> get.call().equals(loopback) && answers.hasQueuedThreads());
            assertEquals(loopback, get.call());
            assertEquals(1, answers.getQueueLength());
        } finally {
            answers.release();
        }
    }

    @Test
    void lookupThatHangsIsReplaced() throws Exception {
        Semaphore hang = new Semaphore(0);
        Addresses addresses = new Addresses(() -> {
            if (!hang.hasQueuedThreads()) {
                hang.acquire();
            }
            return new InetAddress[] {InetAddress.getLoopbackAddress()};
        });
        try {
            eventually(() -> new Call<>(new Signal(), abort -> addresses.get(0).handle((one, e) -> e == null)).await());
        } finally {
            hang.release();
        }
    }
}
