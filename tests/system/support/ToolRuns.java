import java.io.BufferedOutputStream;
import java.io.BufferedReader;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.Queue;
import org.apache.kafka.common.utils.Exit;
import org.apache.kafka.tools.consumer.ConsoleConsumer;

/**
 * Runs one of Kafka's tools for each line of standard input, and prints its exit status. A line has
 * the files for the tool's input, output and errors, its class and its arguments, separated by tabs.
 */
public class ToolRuns {
    /** Loggers keep the stream that they first see, so only its target changes between runs. */
    private static class Redirected extends OutputStream {
        volatile OutputStream target = nullOutputStream();

        public void write(int value) throws IOException {
            target.write(value);
        }

        public void write(byte[] bytes, int at, int length) throws IOException {
            target.write(bytes, at, length);
        }
    }

    private static final Redirected OUT = new Redirected(), ERR = new Redirected();
    private static final Queue<Runnable> HOOKS = new ArrayDeque<>();
    private static Integer status;

    public static void main(String[] ignored) throws Exception {
        var statuses = System.out;
        System.setOut(new PrintStream(OUT, false, StandardCharsets.UTF_8));
        System.setErr(new PrintStream(ERR, false, StandardCharsets.UTF_8));
        Exit.setExitProcedure((code, message) -> {
            end(code);
            throw new IllegalStateException("the tool has exited");
        });
        Exit.setShutdownHookAdder((name, hook) -> HOOKS.add(hook));
        // The console consumer would go on counting from its last run.
        var consumed = ConsoleConsumer.class.getDeclaredField("messageCount");
        consumed.setAccessible(true);
        var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = in.readLine()) != null; ) {
            var words = line.split("\t", -1);
            try (var input = new FileInputStream(words[0]);
                    var out = open(words[1]);
                    var err = words[2].equals(words[1]) ? out : open(words[2])) {
                consumed.setInt(null, 0);
                System.setIn(input);
                OUT.target = out;
                ERR.target = err;
                run(words[3], Arrays.copyOfRange(words, 4, words.length));
            }
            statuses.println(status);
        }
        Runtime.getRuntime().halt(0);
    }

    private static OutputStream open(String path) throws IOException {
        return new BufferedOutputStream(new FileOutputStream(path), 1 << 16);
    }

    private static void run(String tool, String[] arguments) {
        status = null;
        try {
            Class.forName(tool).getMethod("main", String[].class).invoke(null, (Object) arguments);
            end(0);
        } catch (Throwable error) {
            error.printStackTrace();
            end(1);
        }
    }

    /** A tool may catch the exception that stands for its exit. Nothing that it does then counts. */
    private static void end(int code) {
        while (!HOOKS.isEmpty()) HOOKS.remove().run();
        if (status == null) status = code;
        OUT.target = ERR.target = OutputStream.nullOutputStream();
    }
}
