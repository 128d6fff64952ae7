// The pipelines of `kafka-count`, `kill`, `kafka-moves`, `kafka-tasks` and `kafka-avro` in Kafka Streams, exactly once and with one standby.

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.management.ManagementFactory;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DecoderFactory;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.ValueMapper;

public class Peer {
  /** The application of a single process. `kill` reads the offsets of this group. */
  static final String ALONE = "bench.millpond";

  public static void main(String[] arguments) throws Exception {
    switch (arguments[0]) {
      case "member" -> member(arguments);
      case "pipeline" -> pipeline(arguments);
      default -> share(arguments);
    }
  }

  /** pipeline count|avro --brokers B --directory D --batch-ms N ... [--records N]. Counts by Kafka's key, which saves a repartition topic. */
  static void pipeline(String[] arguments) throws Exception {
    ValueMapper<byte[], Object> decode =
        switch (arguments[1]) {
          case "count" -> value -> value;
          case "avro" -> card(Files.readString(Path.of(arguments[5] + ".registry")));
          default -> throw new IllegalArgumentException("there is no pipeline " + arguments[1] + " for Kafka Streams: run kafka-count or kafka-avro");
        };
    KafkaStreams streams = start(arguments[3], ALONE, Path.of(arguments[5]), arguments[7], 0, Runtime.getRuntime().availableProcessors(), decode);
    if (arguments[arguments.length - 2].equals("--records")) {
      finish(streams, arguments[3], ALONE, Long.parseLong(arguments[arguments.length - 1]));
    }
  }

  static ValueMapper<byte[], Object> card(String registry) {
    Map<Integer, GenericDatumReader<GenericRecord>> readers = new ConcurrentHashMap<>();
    return bytes -> {
      var reader = readers.computeIfAbsent(ByteBuffer.wrap(bytes).getInt(1), id -> reader(registry, id));
      try {
        return reader.read(null, DecoderFactory.get().binaryDecoder(bytes, 5, bytes.length - 5, null)).get("card");
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
    };
  }

  static GenericDatumReader<GenericRecord> reader(String registry, int id) {
    try (var answer = URI.create(registry + "/schemas/ids/" + id).toURL().openStream()) {
      return new GenericDatumReader<>(new Schema.Parser().parse(new ObjectMapper().readTree(answer).get("schema").asText()));
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  /** member BROKERS PLACE NAME --tasks=N --followers=N --value-bytes=N --batch-ms=N */
  static void member(String[] arguments) throws Exception {
    int valueBytes = Integer.parseInt(arguments[6].split("=")[1]);
    String commitMs = arguments[7].split("=")[1];
    KafkaStreams streams = start(arguments[1], "bench", Path.of(arguments[2], arguments[3]), commitMs, valueBytes, 1, value -> value);
    System.in.readAllBytes();
    // By default, the others would wait for the end of its session.
    streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
  }

  /** share BROKERS APPLICATION PLACE TASKS FROM TO RECORDS BATCH_MS, where RECORDS are those of all processes. */
  static void share(String[] arguments) throws Exception {
    KafkaStreams streams = start(arguments[1], arguments[2], Path.of(arguments[3], arguments[5]), arguments[8], 0, 1, value -> value);
    finish(streams, arguments[1], arguments[2], Long.parseLong(arguments[7]));
  }

  /** Stops when the records are committed, and prints what the process has used. */
  static void finish(KafkaStreams streams, String brokers, String application, long records) throws Exception {
    try (Admin admin = Admin.create(Map.of("bootstrap.servers", brokers))) {
      long committed = 0;
      while (committed < records) {
        Thread.sleep(1000);
        var offsets = admin.listConsumerGroupOffsets(application).partitionsToOffsetAndMetadata().get();
        committed = offsets.values().stream().mapToLong(offset -> offset.offset()).sum();
      }
    }
    streams.close();
    String peak = Files.readAllLines(Path.of("/proc/self/status")).stream().filter(line -> line.startsWith("VmHWM")).findAny().get();
    System.out.printf(
        "{\"wall_us\": %d, \"cpu_us\": %d, \"max_resident_bytes\": %d, \"bytes_written\": 0, \"batches_us\": [], \"checkpoints_us\": []}%n",
        ManagementFactory.getRuntimeMXBean().getUptime() * 1000,
        ProcessHandle.current().info().totalCpuDuration().get().toNanos() / 1000,
        Long.parseLong(peak.replaceAll("\\D", "")) * 1024);
  }

  /** Counts the records of each key. A count is stored with `valueBytes` that cannot be compressed. */
  static KafkaStreams start(
      String brokers, String application, Path directory, String commitMs, int valueBytes, int threads, ValueMapper<byte[], Object> decode) {
    Properties settings = new Properties();
    settings.put("bootstrap.servers", brokers);
    settings.put("application.id", application);
    settings.put("state.dir", directory.toString());
    settings.put("processing.guarantee", "exactly_once_v2");
    settings.put("num.standby.replicas", "1");
    settings.put("num.stream.threads", threads);
    settings.put("commit.interval.ms", commitMs);
    // As Millpond has it. The default is 10 s.
    settings.put("transaction.timeout.ms", "60000");
    settings.put("statestore.cache.max.bytes", Long.parseLong(System.getenv().getOrDefault("STREAMS_CACHE_MIB", "256")) << 20);
    // The shortest session that brokers allow, as Millpond has it. The default is 45 s.
    settings.put("session.timeout.ms", "6000");
    settings.put("heartbeat.interval.ms", "500");
    if (application.equals(ALONE)) {
      // A restart then does not wait for the end of the old session.
      settings.put("group.instance.id", "alone");
    }
    StreamsBuilder builder = new StreamsBuilder();
    builder
        .stream("input", Consumed.with(Serdes.String(), Serdes.ByteArray()))
        .mapValues(decode)
        .groupByKey()
        .aggregate(() -> new byte[0], (key, value, state) -> count(key, state, valueBytes), Materialized.with(Serdes.String(), Serdes.ByteArray()))
        .toStream()
        .mapValues(state -> Long.toString(ByteBuffer.wrap(state).getLong()))
        .to("output", Produced.with(Serdes.String(), Serdes.String()));
    KafkaStreams streams = new KafkaStreams(builder.build(), settings);
    streams.start();
    return streams;
  }

  static byte[] count(String key, byte[] state, int valueBytes) {
    byte[] next = state.length == 0 ? new byte[Long.BYTES + valueBytes] : state.clone();
    if (state.length == 0) {
      new Random(key.hashCode()).nextBytes(next);
    }
    return ByteBuffer.wrap(next).putLong(state.length == 0 ? 1 : ByteBuffer.wrap(state).getLong() + 1).array();
  }
}
