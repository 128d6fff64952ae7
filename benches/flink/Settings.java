// What all of Flink's runs have in common.

import java.nio.file.Path;
import org.apache.flink.configuration.Configuration;

class Settings {
  static Configuration of(String backend, Path place, String checkpointMs) {
    Configuration settings = new Configuration();
    settings.setString("parallelism.default", "" + Runtime.getRuntime().availableProcessors());
    settings.setString("pipeline.object-reuse", "true");
    settings.setString("restart-strategy.type", "none");
    settings.setString("state.backend.type", backend);
    settings.setString("state.backend.rocksdb.localdir", place.resolve("rocksdb").toString());
    settings.setString("state.backend.rocksdb.use-bloom-filter", "true");
    settings.setString("execution.checkpointing.mode", "EXACTLY_ONCE");
    settings.setString("execution.checkpointing.incremental", "" + backend.equals("rocksdb"));
    settings.setString("execution.checkpointing.dir", "file://" + place.resolve("checkpoints"));
    settings.setString("execution.checkpointing.interval", checkpointMs + "ms");
    settings.setString("taskmanager.memory.managed.size", "2g");
    return settings;
  }

  static long cpuMicroseconds() {
    return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos() / 1000;
  }
}
