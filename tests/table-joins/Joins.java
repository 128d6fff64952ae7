import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import java.util.Properties;
import java.util.function.Function;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;

/** Reads lines of "SIDE KEY ROW", where the row None is a removal. Prints "JOIN KEY LEFT RIGHT" for the final rows of each join. */
public class Joins {
    public static void main(String[] arguments) {
        var builder = new StreamsBuilder();
        KTable<String, String> left = builder.table("left"), right = builder.table("right");
        ValueJoiner<String, String, String> pair = (one, other) -> (one + " " + other).replace("null", "None");
        Function<String, String> foreignKey = row -> row.startsWith("-") ? null : row.split("-")[0];
        var joins = Map.of(
            "inner", left.join(right, pair), "left", left.leftJoin(right, pair), "outer", left.outerJoin(right, pair),
            "inner-on", left.join(right, foreignKey, pair), "left-on", left.leftJoin(right, foreignKey, pair));
        joins.forEach((name, table) -> table.toStream().to(name + "-out"));

        var settings = new Properties();
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("state.dir", arguments[0]);
        try (var driver = new TopologyTestDriver(builder.build(), settings)) {
            new BufferedReader(new InputStreamReader(System.in)).lines().map(line -> line.split(" ")).forEach(change ->
                driver.createInputTopic(change[0], new StringSerializer(), new StringSerializer())
                    .pipeInput(change[1], change[2].equals("None") ? null : change[2]));
            for (var name : joins.keySet()) {
                var rows = driver.createOutputTopic(name + "-out", new StringDeserializer(), new StringDeserializer());
                rows.readKeyValuesToMap().forEach((key, row) -> {
                    if (row != null) System.out.println(name + " " + key + " " + row);
                });
            }
        }
    }
}
