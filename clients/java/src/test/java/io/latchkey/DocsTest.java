package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Compiles and runs the Java examples of docs/develop/java.md. */
class DocsTest extends WithServer {
    private static final String IMPORTS =
            "import io.latchkey.*; import java.time.*; import java.util.*; import java.util.concurrent.*;\n";

    @Test
    void examples(@TempDir Path dir) throws Exception {
        String page = Files.readString(Path.of("../../docs/develop/java.md")).replace("127.0.0.1:2379", server.address);
        List<String> programs = new ArrayList<>();
        StringBuilder snippets = new StringBuilder();
        for (Matcher block = Pattern.compile("(?s)```java\n(.*?)```").matcher(page); block.find();) {
            String code = block.group(1);
            if (code.startsWith("import ")) {
                programs.add(Files.writeString(dir.resolve("Example.java"), code).toString());
            } else {
                snippets.append("{\n").append(code).append("}\n");
            }
        }
        assertEquals(1, programs.size());
        programs.add(Files.writeString(dir.resolve("Snippets.java"), IMPORTS
                + "public class Snippets { public static void main(String[] args) throws Exception {\n"
                + "Example.main(args);\n"
                + "var client = LatchkeyClient.create(\"" + server.address + "\");\n" + snippets + "}}")
                .toString());

        String classpath = System.getProperty("java.class.path");
        programs.addAll(List.of("-Xlint:all,-path", "-Werror", "-cp", classpath));
        ByteArrayOutputStream errors = new ByteArrayOutputStream();
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, errors, programs.toArray(String[]::new)),
                errors::toString);
        Path log = dir.resolve("output");
        Process run = new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "java").toString(), "-cp",
                dir + File.pathSeparator + classpath, "Snippets").redirectErrorStream(true).redirectOutput(log.toFile())
                .start();
        try {
            int status = run.waitFor();
            String output = Files.readString(log);
            assertEquals(0, status, output);
            for (String text : List.of("step 2 with fencing token", "one of five permits", "leading with token",
                    "elected with token")) {
                assertTrue(output.contains(text), output);
            }
        } finally {
            run.destroyForcibly();
        }
    }
}
