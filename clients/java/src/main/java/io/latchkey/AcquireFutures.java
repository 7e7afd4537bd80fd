package io.latchkey;

import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodType;
import java.lang.reflect.Constructor;
import java.lang.reflect.Modifier;
import java.util.concurrent.Future;

/**
 * Creates each {@link AcquireFuture}.
 *
 * <p>Java 19 added state and resultNow. CompletableFuture's versions read a field, so their callers would not count as
 * demand. Future's defaults call isDone and get. Source for Java 17 cannot name the return type of state, so this class
 * defines the following subclass at run time:
 *
 * <pre>
 * final class AcquireFuture19 extends AcquireFuture implements Future {
 *     public AcquireFuture19(Acquisition acquisition, boolean root) { super(acquisition, root); }
 *     public State state() { return Future.super.state(); }
 *     public Object resultNow() { return Future.super.resultNow(); }
 * }
 * </pre>
 */
final class AcquireFutures {
    private static final MethodType CONSTRUCTOR = MethodType.methodType(void.class, Acquisition.class, boolean.class);
    /** Null if the subclass is unnecessary or unavailable. */
    private static final Constructor<?> SUBCLASS = Runtime.version().feature() < 19 ? null : defineSubclass();

    private AcquireFutures() {
    }

    @SuppressWarnings("unchecked")
    static <T> AcquireFuture<T> create(Acquisition<?> acquisition, boolean root) {
        try {
            return SUBCLASS == null ? new AcquireFuture<>(acquisition, root)
                    : (AcquireFuture<T>) SUBCLASS.newInstance(acquisition, root);
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException("cannot create the future of an acquire", e);
        }
    }

    private static Constructor<?> defineSubclass() {
        try {
            return MethodHandles.lookup().defineClass(new ClassFile().write())
                    .getConstructor(CONSTRUCTOR.parameterArray());
        } catch (IOException | ReflectiveOperationException | RuntimeException | Error e) {
            // A program that was compiled ahead of time may be unable to define classes.
            Threads.log(Level.WARNING,
                    "cannot override Future.state() on this runtime; poll an asynchronous acquire with isDone()", e);
            return null;
        }
    }

    /** Writes the subclass in the format of the JVM specification, chapter 4. */
    private static final class ClassFile {
        private static final int MAGIC = 0xcafebabe;
        private static final int JAVA_17 = 61;

        private static final int UTF8 = 1;
        private static final int CLASS = 7;
        private static final int METHOD = 10;
        private static final int INTERFACE_METHOD = 11;
        private static final int NAME_AND_TYPE = 12;

        private static final int ILOAD_2 = 0x1c;
        private static final int ALOAD_0 = 0x2a;
        private static final int ALOAD_1 = 0x2b;
        private static final int ARETURN = 0xb0;
        private static final int RETURN = 0xb1;
        private static final int INVOKESPECIAL = 0xb7;

        private final ByteArrayOutputStream pool = new ByteArrayOutputStream();
        private final ByteArrayOutputStream body = new ByteArrayOutputStream();
        private int constants;

        byte[] write() throws IOException {
            String parent = AcquireFuture.class.getName(); // shading changes it
            shorts(body, Modifier.FINAL, type(parent + "19"), type(parent));
            shorts(body, 1, type(Future.class.getName())); // interfaces
            shorts(body, 0, 3); // the numbers of fields and methods
            delegate(AcquireFuture.class, "<init>", CONSTRUCTOR.descriptorString(), ALOAD_0, ALOAD_1, ILOAD_2);
            delegate(Future.class, "state", "()Ljava/util/concurrent/Future$State;", ALOAD_0);
            delegate(Future.class, "resultNow", "()Ljava/lang/Object;", ALOAD_0);
            shorts(body, 0); // no attributes

            ByteArrayOutputStream file = new ByteArrayOutputStream();
            new DataOutputStream(file).writeInt(MAGIC);
            shorts(file, 0, JAVA_17, constants + 1);
            pool.writeTo(file);
            body.writeTo(file);
            return file.toByteArray();
        }

        /** Adds a method that loads its arguments and calls the supertype's version. */
        private void delegate(Class<?> supertype, String name, String descriptor, int... loads) throws IOException {
            ByteArrayOutputStream code = new ByteArrayOutputStream();
            for (int load : loads) {
                code.write(load);
            }
            code.write(INVOKESPECIAL);
            shorts(code, constant(supertype.isInterface() ? INTERFACE_METHOD : METHOD, type(supertype.getName()),
                    constant(NAME_AND_TYPE, text(name), text(descriptor))));
            code.write(descriptor.endsWith("V") ? RETURN : ARETURN);

            ByteArrayOutputStream attribute = new ByteArrayOutputStream();
            shorts(attribute, loads.length, loads.length); // the sizes of the stack and the locals
            withLength(attribute, code);
            shorts(attribute, 0, 0); // no exception handlers or attributes

            shorts(body, Modifier.PUBLIC, text(name), text(descriptor), 1, text("Code"));
            withLength(body, attribute);
        }

        private int type(String name) throws IOException {
            return constant(CLASS, text(name.replace('.', '/')));
        }

        private int text(String value) throws IOException {
            int index = constant(UTF8);
            new DataOutputStream(pool).writeUTF(value);
            return index;
        }

        /** Adds an entry to the constant pool, and returns its index. */
        private int constant(int tag, int... references) throws IOException {
            pool.write(tag);
            shorts(pool, references);
            return ++constants;
        }

        private static void withLength(ByteArrayOutputStream out, ByteArrayOutputStream part) throws IOException {
            new DataOutputStream(out).writeInt(part.size());
            part.writeTo(out);
        }

        private static void shorts(ByteArrayOutputStream out, int... values) throws IOException {
            for (int value : values) {
                new DataOutputStream(out).writeShort(value);
            }
        }
    }
}
