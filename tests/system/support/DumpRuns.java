import java.io.BufferedOutputStream;
import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import org.apache.kafka.common.utils.Exit;
import org.apache.kafka.tools.DumpLogSegments;

/**
 * Runs kafka-dump-log once for each line of standard input, in one JVM. A line has the arguments,
 * separated by tabs. Each run's output ends with a line of the program's argument and the exit status.
 */
public class DumpRuns {
    private static class Ended extends RuntimeException {
        final int status;

        Ended(int status) {
            this.status = status;
        }
    }

    public static void main(String[] arguments) throws Exception {
        Exit.setExitProcedure((status, message) -> { throw new Ended(status); });
        var buffered = new BufferedOutputStream(new FileOutputStream(FileDescriptor.out), 1 << 16);
        var out = new PrintStream(buffered, false, StandardCharsets.UTF_8);
        System.setOut(out);
        System.setErr(out);
        var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = in.readLine()) != null; ) {
            out.println(arguments[0] + " " + run(line.split("\t")));
            out.flush();
        }
        Runtime.getRuntime().halt(0);
    }

    private static int run(String[] arguments) {
        try {
            DumpLogSegments.main(arguments);
            return 0;
        } catch (Ended ended) {
            return ended.status;
        } catch (Throwable error) {
            error.printStackTrace();
            return 1;
        }
    }
}
