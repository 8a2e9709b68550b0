import java.util.List;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts IMAGE as a test starts apache/kafka, and runs COMMAND with URINGLOG_BOOTSTRAP set. */
public class StandIn {
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(arguments[0]).asCompatibleSubstituteFor("apache/kafka");
        int status;
        try (var kafka = new KafkaContainer(image).withImagePullPolicy(name -> false)) {
            kafka.start();
            var command = new ProcessBuilder(List.of(arguments).subList(1, arguments.length));
            command.environment().put("URINGLOG_BOOTSTRAP", kafka.getBootstrapServers());
            status = command.inheritIO().start().waitFor();
        }
        System.exit(status);
    }
}
