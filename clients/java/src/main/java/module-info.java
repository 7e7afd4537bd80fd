/** Distributed locks, semaphores and leader election on a Latchkey cluster. */
@SuppressWarnings("requires-automatic") // some distributions build Jackson without its module descriptors
module io.latchkey {
    requires com.fasterxml.jackson.databind;
    requires static java.sql; // only Fence needs it, and a linked runtime may lack it

    exports io.latchkey;
}
