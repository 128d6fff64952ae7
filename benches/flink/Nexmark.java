// Runs the queries of nexmark.sql. Each line of the input asks for a job: QUERY BACKEND TOPIC IS_CHECKED PLACE. The answer is its CPU seconds.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.time.LocalDateTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.apache.flink.table.api.Table;
import org.apache.flink.table.api.TableDescriptor;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.functions.ScalarFunction;
import org.apache.flink.types.Row;
import org.apache.flink.types.RowKind;

public class Nexmark {
  public static void main(String[] arguments) {
    try {
      var requests = new BufferedReader(new InputStreamReader(System.in));
      for (String line; (line = requests.readLine()) != null; ) {
        String[] words = line.split(" ", 5);
        Table query = query(arguments[1], words[0], words[1], words[2], Path.of(words[4]));
        System.out.println(words[3].equals("true") ? write(query, Path.of(words[4], "rows")) : measure(query));
      }
      System.exit(0);
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  static Table query(String brokers, String number, String backend, String topic, Path place) throws Exception {
    // The interval and the table settings are those that Nexmark's maintainers run Flink with.
    var settings = Settings.of(backend, place, "180000");
    settings.setString("table.exec.mini-batch.enabled", "true");
    settings.setString("table.exec.mini-batch.allow-latency", "2s");
    settings.setString("table.exec.mini-batch.size", "50000");
    settings.setString("table.optimizer.distinct-agg.split.enabled", "true");
    settings.setString("table.local-time-zone", "UTC");
    TableEnvironment tables = TableEnvironment.create(settings);
    tables.createTemporaryFunction("side_value", SideValue.class);
    String script = new String(Nexmark.class.getResourceAsStream("/nexmark.sql").readAllBytes());
    for (String statement : script.replace("$BROKERS", brokers).replace("$TOPIC", topic).split(";\n")) {
      if (statement.contains("CREATE ")) {
        tables.executeSql(statement);
      } else if (statement.contains("-- q" + number + "\n")) {
        return tables.sqlQuery(statement);
      }
    }
    throw new IllegalArgumentException("nexmark.sql has no query " + number);
  }

  static double measure(Table query) throws Exception {
    System.gc();
    var job = query.executeInsert(TableDescriptor.forConnector("blackhole").build());
    long before = Settings.cpuMicroseconds();
    job.await(30, TimeUnit.MINUTES);
    return (Settings.cpuMicroseconds() - before) / 1e6;
  }

  /** Applies all changes, and writes the final table as lines of JSON. Such a run is not measured. */
  static double write(Table query, Path file) throws Exception {
    Map<String, Integer> table = new HashMap<>();
    try (var changes = query.execute().collect()) {
      changes.forEachRemaining(
          row -> table.merge(json(row), row.getKind() == RowKind.INSERT || row.getKind() == RowKind.UPDATE_AFTER ? 1 : -1, Integer::sum));
    }
    List<String> lines = new ArrayList<>();
    table.forEach((row, times) -> lines.addAll(Collections.nCopies(times, row)));
    Files.write(file, lines);
    return Double.NaN;
  }

  /** The generator's texts have nothing that needs an escape. */
  static String json(Row row) {
    List<Object> values = new ArrayList<>();
    for (int column = 0; column < row.getArity(); column++) {
      Object value = row.getField(column) instanceof LocalDateTime time ? time.toInstant(ZoneOffset.UTC) : row.getField(column);
      values.add(value instanceof Instant time ? (Object) time.toEpochMilli() : value instanceof String text ? '"' + text + '"' : value);
    }
    return values.toString();
  }

  /** The side table of query 13. */
  public static class SideValue extends ScalarFunction {
    static final Map<Long, String> VALUES = new HashMap<>();

    static {
      for (long key = 0; key < 10_000; key++) VALUES.put(key, Long.toString(key));
    }

    public String eval(Long key) {
      return VALUES.get(key);
    }
  }
}
