package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.lang.reflect.Proxy;
import java.sql.Connection;
import org.junit.jupiter.api.Test;

/** Tests the checks that precede the SQL. e2e/fencing runs the rest against PostgreSQL. */
class FenceTest {
    @Test
    void rejectsATokenThatIsNotPositive() {
        assertThrows(IllegalArgumentException.class, () -> Fence.check(connection(false), "ledger", 0));
        assertThrows(IllegalArgumentException.class, () -> Fence.check(connection(false), "ledger", -1));
    }

    @Test
    void rejectsAutoCommit() {
        assertThrows(IllegalStateException.class, () -> Fence.check(connection(true), "ledger", 1));
    }

    private static Connection connection(boolean autoCommit) {
        return (Connection) Proxy.newProxyInstance(FenceTest.class.getClassLoader(), new Class<?>[] {Connection.class},
                (proxy, method, args) -> {
                    assertEquals("getAutoCommit", method.getName());
                    return autoCommit;
                });
    }
}
