import java.util.Map;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/** Refuses the settings of new topics that hosted services refuse. A topic's name chooses the service. */
public final class TopicRules implements CreateTopicPolicy {
    private static boolean allows(String topic, String key, String value) {
        if (topic.startsWith("serverless")) {
            return key.matches("cleanup.policy|compression.type|max.message.bytes|message.timestamp.*|retention.*");
        }
        return !(topic.startsWith("cloud") && key.equals("segment.bytes")) || Long.parseLong(value) >= 50 << 20;
    }

    @Override
    public void validate(RequestMetadata request) {
        request.configs().forEach((key, value) -> {
            if (!allows(request.topic(), key, value)) {
                throw new PolicyViolationException("this service does not allow " + key + "=" + value);
            }
        });
    }

    @Override
    public void configure(Map<String, ?> unused) {}

    @Override
    public void close() {}
}
