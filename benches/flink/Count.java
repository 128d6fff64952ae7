// The pipeline of `kafka-count` and `kill`: pipeline count --brokers B --directory D --batch-ms N ... [--records N]

import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.typeinfo.TypeInformation;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple2;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.connector.kafka.source.reader.deserializer.KafkaRecordDeserializationSchema;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;

public class Count {
  public static void main(String[] arguments) throws Exception {
    if (!arguments[1].equals("count")) {
      throw new IllegalArgumentException("there is no pipeline " + arguments[1] + " for Flink: run kafka-count or kill");
    }
    Path place = Files.createDirectories(Path.of(arguments[5]).toAbsolutePath());
    // Flink's output commits with its checkpoints.
    var settings = Settings.of(System.getenv().getOrDefault("FLINK_STATE", "rocksdb"), place, arguments[7]);
    try (var checkpoints = Files.find(place, 4, (path, attributes) -> path.endsWith("_metadata"))) {
      checkpoints
          .max(Comparator.comparing(path -> path.toFile().lastModified()))
          .ifPresent(newest -> settings.setString("execution.state-recovery.path", "file://" + newest.getParent()));
    }
    var source = KafkaSource.<Tuple2<String, Long>>builder().setBootstrapServers(arguments[3]).setTopics("input");
    source.setGroupId("bench.millpond").setDeserializer(new Ones()).setProperty("isolation.level", "read_committed");
    if (List.of(arguments).contains("--records")) {
      source.setBounded(OffsetsInitializer.latest());
    }
    KafkaRecordSerializationSchema<Tuple2<String, Long>> record =
        (count, context, time) -> new ProducerRecord<>("output", count.f0.getBytes(), count.f1.toString().getBytes());
    var sink = KafkaSink.<Tuple2<String, Long>>builder().setBootstrapServers(arguments[3]).setRecordSerializer(record);
    sink.setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).setTransactionalIdPrefix("bench").setProperty("transaction.timeout.ms", "600000");
    sink.setProperty("linger.ms", "100").setProperty("batch.size", "1000000");
    var job = StreamExecutionEnvironment.createLocalEnvironment(settings);
    job.fromSource(source.build(), WatermarkStrategy.noWatermarks(), "input").keyBy(one -> one.f0).sum(1).sinkTo(sink.build());
    job.execute();
    System.out.printf("{\"wall_us\": %d, \"cpu_us\": %d}%n", ManagementFactory.getRuntimeMXBean().getUptime() * 1000, Settings.cpuMicroseconds());
    System.exit(0);
  }

  static class Ones implements KafkaRecordDeserializationSchema<Tuple2<String, Long>> {
    public void deserialize(ConsumerRecord<byte[], byte[]> record, Collector<Tuple2<String, Long>> out) {
      out.collect(Tuple2.of(new String(record.key()), 1L));
    }

    public TypeInformation<Tuple2<String, Long>> getProducedType() {
      return Types.TUPLE(Types.STRING, Types.LONG);
    }
  }
}
