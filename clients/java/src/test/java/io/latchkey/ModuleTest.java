package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ModuleTest extends WithServer {
    @Test
    void consumerRequiresOnlyTheClient(@TempDir Path dir) throws Exception {
        String modules = Jvm.copy(dir, Jvm.RUNTIME);
        Path descriptor = Files.writeString(dir.resolve("module-info.java"), "module app { requires io.latchkey; }");
        Path main = Files.writeString(dir.resolve("Main.java"), String.join("\n",
                "package app;",
                "public class Main {",
                "    public static void main(String[] args) throws Exception {",
                "        try (var client = io.latchkey.LatchkeyClient.create(args[0]);",
                "                var grant = client.lock(args[1], java.time.Duration.ofSeconds(10))) {",
                "            System.out.println(grant.getClass().getModule() + \" \" + grant.isHeld());",
                "        }",
                "        System.out.println(\"java.sql \" + ModuleLayer.boot().findModule(\"java.sql\").isPresent());",
                "    }",
                "}"));
        String app = dir.resolve("app").toString();
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "-p", modules, "-d", app,
                descriptor.toString(), main.toString()));
        String path = app + File.pathSeparator + modules;
        // Like a linked runtime, this JVM has only the required modules.
        String output = Jvm.run(List.of(Jvm.JAVA, "-p", path, "--limit-modules", "app", "-m", "app/app.Main",
                server.address, name));
        assertTrue(output.contains("java.sql false"), output);
        assertTrue(output.contains("module io.latchkey true"), output);
    }
}
