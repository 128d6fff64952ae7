import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.DriverManager;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.storage.HeaderConverter;
import org.apache.kafka.connect.storage.SimpleHeaderConverter;

/** Runs changes.sql under Debezium, and prints each record as a line of JSON. Usage: PORT FILE */
public class Changes {
    static final JsonConverter TYPED = converter(true), PLAIN = converter(false);

    public static void main(String[] arguments) throws Exception {
        var database = DriverManager.getConnection("jdbc:postgresql://127.0.0.1:" + arguments[0] + "/postgres?user=postgres");
        for (String statement : Files.readString(Path.of(arguments[1])).split(";\n")) {
            database.createStatement().execute(statement);
        }
        var settings = new Properties();
        settings.putAll(Map.of(
            "name", "shop",
            "topic.prefix", "shop-db",
            "connector.class", "io.debezium.connector.postgresql.PostgresConnector",
            "offset.storage", "org.apache.kafka.connect.storage.MemoryOffsetBackingStore",
            "database.hostname", "127.0.0.1",
            "database.port", arguments[0],
            "database.user", "postgres",
            "database.dbname", "postgres",
            "plugin.name", "pgoutput",
            "snapshot.mode", "no_data"));
        settings.put("column.exclude.list", ".*\\.padding");
        var done = new CountDownLatch(1);
        var engine = DebeziumEngine.create(Connect.class).using(settings).notifying(event -> {
            if (event.value().topic().endsWith(".done")) {
                done.countDown();
            } else {
                print(event.value());
            }
        }).using((succeeded, message, error) -> {
            System.err.println(message);
            System.exit(1);
        }).build();
        new Thread(engine).start();
        done.await();
        System.exit(0);
    }

    static void print(SourceRecord record) {
        var line = new ObjectMapper().createObjectNode().put("topic", record.topic());
        line.put("key", text(TYPED.fromConnectData(record.topic(), record.keySchema(), record.key())));
        line.put("value", text(TYPED.fromConnectData(record.topic(), record.valueSchema(), record.value())));
        var headers = line.putObject("headers");
        convertHeaders(record, new SimpleHeaderConverter(), headers.putObject("simple"));
        convertHeaders(record, PLAIN, headers.putObject("plain"));
        convertHeaders(record, TYPED, headers.putObject("typed"));
        System.out.println(line);
    }

    static void convertHeaders(SourceRecord record, HeaderConverter converter, ObjectNode into) {
        for (var header : record.headers()) {
            into.put(header.key(), text(converter.fromConnectHeader(record.topic(), header.key(), header.schema(), header.value())));
        }
    }

    static JsonConverter converter(boolean withSchemas) {
        var converter = new JsonConverter();
        converter.configure(Map.of("schemas.enable", withSchemas), false);
        return converter;
    }

    static String text(byte[] bytes) {
        return bytes == null ? null : new String(bytes, StandardCharsets.UTF_8);
    }
}
