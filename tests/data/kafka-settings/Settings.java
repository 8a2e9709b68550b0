// Fills in Kafka's default and valid values for each setting that the given file names:
//
//     scripts/kafka java tests/data/kafka-settings/Settings.java src/broker/config/as_in_kafka.txt

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.storage.internals.log.LogConfig;

class Settings {
    public static void main(String[] arguments) throws Exception {
        Path file = Path.of(arguments[0]);
        List<String> lines = Files.readAllLines(file);
        lines.replaceAll(line -> line.startsWith("#") ? line : complete(line.split("\\|")));
        Files.write(file, lines);
    }

    static String complete(String[] fields) {
        ConfigDef all = fields[0].equals("topic") ? LogConfig.configDefCopy() : KafkaConfig.configDef();
        ConfigDef.ConfigKey key = all.configKeys().get(fields[1]);
        if (key == null || !key.hasDefault()) {
            throw new IllegalArgumentException("Kafka has no default for " + fields[1]);
        }
        String byDefault = String.valueOf(ConfigDef.convertToString(key.defaultValue, key.type));
        String values = key.validator == null ? "" : key.validator.toString();
        return String.join("|", fields[0], key.name, byDefault, values);
    }
}
