/** Distributed locks, semaphores and leader election on a Latchkey cluster. */
@SuppressWarnings("requires-automatic") // some distributions build Jackson without its module descriptors
module io.latchkey {
    requires com.fasterxml.jackson.databind;

    exports io.latchkey;
}
