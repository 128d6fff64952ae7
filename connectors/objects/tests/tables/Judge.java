// Reads a table with Delta's kernel, or plans a scan with Iceberg's core library.

import io.delta.kernel.Scan;
import io.delta.kernel.defaults.engine.DefaultEngine;
import io.delta.kernel.internal.InternalScanFileUtils;
import io.delta.kernel.internal.data.ScanStateRow;
import io.delta.kernel.internal.util.Utils;
import java.util.Map;
import java.util.Optional;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.expressions.Expressions;
import org.apache.iceberg.rest.RESTCatalog;

public class Judge {
    public static void main(String[] arguments) throws Exception {
        if (arguments.length == 1) delta(arguments[0]);
        else iceberg(arguments[0], arguments[1]);
        System.exit(0);
    }

    /** Prints all orders. Then writes a checkpoint, which the sink has to read. */
    static void delta(String path) throws Exception {
        var engine = DefaultEngine.create(new Configuration());
        var table = io.delta.kernel.Table.forPath(engine, path);
        var snapshot = table.getLatestSnapshot(engine);
        var scan = snapshot.getScanBuilder().build();
        var state = scan.getScanState(engine);
        var schema = ScanStateRow.getPhysicalDataReadSchema(engine, state);
        for (var files : scan.getScanFiles(engine).toInMemoryList()) {
            for (var file : files.getRows().toInMemoryList()) {
                var status = Utils.singletonCloseableIterator(InternalScanFileUtils.getAddFileStatus(file));
                var stored = engine.getParquetHandler().readParquetFiles(status, schema, Optional.empty());
                for (var rows : Scan.transformPhysicalData(engine, state, file, stored).toInMemoryList()) {
                    rows.getRows().forEachRemaining(row -> System.out.println(row.getLong(0) + " " + row.getString(1)));
                }
            }
        }
        try {
            table.checkpoint(engine, snapshot.getVersion());
        } catch (io.delta.kernel.exceptions.CheckpointAlreadyExistsException exists) {
            // The sink was faster.
        }
    }

    /** Prints the number of orders of each shop. Then rewrites the manifests, and expires all snapshots of the sink. */
    static void iceberg(String url, String name) throws Exception {
        var catalog = new RESTCatalog();
        catalog.setConf(new Configuration());
        catalog.initialize("test", Map.of("uri", url, "io-impl", "org.apache.iceberg.hadoop.HadoopFileIO"));
        var table = catalog.loadTable(TableIdentifier.parse(name));
        for (var shop : new String[] {"shop-0", "shop-1"}) {
            long rows = 0;
            for (var task : table.newScan().filter(Expressions.equal("shop", shop)).planFiles()) rows += task.file().recordCount();
            System.out.println(rows);
        }
        table.rewriteManifests().clusterBy(file -> 0).commit();
        table.expireSnapshots().expireOlderThan(Long.MAX_VALUE).commit();
    }
}
