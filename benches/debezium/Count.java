// Prints the seconds until Debezium's engine has delivered a number of records. It writes them nowhere.

import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;

void main(String[] arguments) throws Exception {
    var source = URI.create(arguments[0]);
    var settings = new Properties();
    settings.load(new StringReader("""
        name=count
        connector.class=io.debezium.connector.postgresql.PostgresConnector
        plugin.name=pgoutput
        publication.name=peers
        topic.prefix=shop
        tombstones.on.delete=false
        poll.interval.ms=10
        offset.storage.file.filename=%s/debezium
        database.hostname=%s
        database.port=%d
        database.user=%s
        database.dbname=%s
        """.formatted(arguments[1], source.getHost(), source.getPort(), source.getUserInfo(), source.getPath().substring(1))));
    var missing = new CountDownLatch(Integer.parseInt(arguments[2]));
    var began = System.nanoTime();
    try (var engine = DebeziumEngine.create(Connect.class).using(settings).notifying(_ -> missing.countDown()).build()) {
        Thread.ofPlatform().start(engine);
        if (!missing.await(15, TimeUnit.MINUTES)) {
            throw new TimeoutException(missing.getCount() + " records are missing");
        }
        IO.println((System.nanoTime() - began) / 1e9);
        // The engine stores the end of its snapshot after the last record.
        Thread.sleep(2000);
    }
}
