import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * For each line "ADDRESS GROUP TOPIC CONSUMERS RECORDS" of standard input, share consumers with the
 * default settings accept that many records. The answer has the number that each consumer got.
 */
public class ShareWorkers {
    public static void main(String[] ignored) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        var in = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = in.readLine()) != null; ) {
            var words = line.split(" ");
            var counts = new long[Integer.parseInt(words[3])];
            var left = new AtomicLong(Long.parseLong(words[4]));
            var threads = new ArrayList<Thread>();
            for (int i = 0; i < counts.length; i++) {
                int at = i;
                threads.add(new Thread(() -> counts[at] = consume(words[0], words[1], words[2], left)));
            }
            threads.forEach(Thread::start);
            for (var thread : threads) thread.join();
            System.out.println("counts " + Arrays.toString(counts));
        }
    }

    private static long consume(String address, String group, String topic, AtomicLong left) {
        Map<String, Object> settings = Map.of("bootstrap.servers", address, "group.id", group);
        var bytes = new ByteArrayDeserializer();
        long total = 0;
        try (var consumer = new KafkaShareConsumer<>(settings, bytes, bytes)) {
            consumer.subscribe(List.of(topic));
            while (left.get() > 0) {
                int count = consumer.poll(Duration.ofMillis(100)).count();
                total += count;
                left.addAndGet(-count);
            }
            consumer.commitSync();
        }
        return total;
    }
}
