/**
 * Distributed locks, semaphores and leader election on a Latchkey cluster.
 * Start with {@link io.latchkey.LatchkeyClient}.
 */
package io.latchkey;
