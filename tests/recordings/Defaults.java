import java.util.TreeMap;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.streams.StreamsConfig;

/** Prints each property of Java's clients as `Class name=default`, with `<null>` if it has no default. */
public class Defaults {
    public static void main(String[] arguments) {
        print("ProducerConfig", ProducerConfig.configDef());
        print("ConsumerConfig", ConsumerConfig.configDef());
        print("AdminClientConfig", AdminClientConfig.configDef());
        print("StreamsConfig", StreamsConfig.configDef());
    }

    static void print(String client, ConfigDef properties) {
        new TreeMap<>(properties.configKeys()).forEach((name, key) -> {
            String value = key.hasDefault() && key.defaultValue != null ? ConfigDef.convertToString(key.defaultValue, key.type) : "<null>";
            // The members of a list of classes print as `class NAME`.
            System.out.println(client + " " + name + "=" + value.replace("class ", ""));
        });
    }
}
