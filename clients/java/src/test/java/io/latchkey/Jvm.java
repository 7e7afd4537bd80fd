package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.File;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/** Prepares child JVMs. */
final class Jvm {
    static final String JAVA = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    /** A class of the client, and one of each jar that it needs. */
    static final List<Class<?>> RUNTIME = List.of(Grant.class, JsonNode.class,
            com.fasterxml.jackson.core.JsonParser.class, com.fasterxml.jackson.annotation.JsonValue.class);

    private Jvm() {
    }

    /** Copies the jar or directory of each class to a directory that any user can read, and returns a search path. */
    static String copy(Path dir, List<Class<?>> types) throws Exception {
        List<String> copies = new ArrayList<>();
        for (Class<?> type : types) {
            Path source = Path.of(type.getProtectionDomain().getCodeSource().getLocation().toURI());
            run(List.of("cp", "-RL", source.toString(), dir.toString()));
            copies.add(dir.resolve(source.getFileName()).toString());
        }
        run(List.of("chmod", "-R", "a+rX", dir.toString()));
        return String.join(File.pathSeparator, copies);
    }

    /** Returns the output of a command, which must succeed. */
    static String run(List<String> command) throws Exception {
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        try {
            String output = new String(Job.start(process.getInputStream()::readAllBytes).get(), StandardCharsets.UTF_8);
            assertEquals(0, process.waitFor(), output);
            return output;
        } finally {
            process.destroyForcibly();
        }
    }
}
