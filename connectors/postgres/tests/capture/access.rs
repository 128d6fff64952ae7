//! Tables that are refused, and the ways to log in.

use millpond::prelude::*;

use crate::support::{Shop, assert_says};

#[test]
fn tables_without_a_usable_primary_key_are_refused_and_left_alone() {
    let shop = Shop::with(
        "CREATE TABLE keyless (id int); CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE);
         CREATE VIEW seen AS TABLE orders;
         CREATE TABLE silent (id int PRIMARY KEY); ALTER TABLE silent REPLICA IDENTITY NOTHING",
    );
    let refusals = [
        ("keyless", "table keyless has no primary key"),
        ("deferred", "has a deferrable primary key"),
        ("seen", "is unlogged, foreign or a view"),
        ("silent", "does not log its primary key"),
        ("missing", "table missing does not exist"),
    ];
    for (table, expected) in refusals {
        assert_says(&shop.refusal(PostgresSource::table(shop.connection(), table)), expected);
        for entry in std::fs::read_dir(shop.place.path()).unwrap() {
            std::fs::remove_dir_all(entry.unwrap().path()).unwrap();
        }
    }
    assert_eq!(shop.sql("SELECT count(*) FROM pg_publication"), "0");
    shop.sql("CREATE PUBLICATION inserts FOR TABLE orders WITH (publish = 'insert')");
    assert_says(&shop.refusal(shop.source().publication("inserts")), "is not in publication inserts with all");
    assert_says(&shop.refusal(shop.source().slot("it's")), "the slot name \"it's\" is invalid");
}

#[cfg(feature = "tls")]
#[test]
fn a_role_with_few_privileges_logs_in_with_each_method() {
    use std::os::unix::fs::{MetadataExt, chown};

    let shop = Shop::on(
        crate::support::own_server(),
        "CREATE ROLE reader LOGIN REPLICATION PASSWORD 'secret'; SET password_encryption = md5;
         CREATE ROLE old LOGIN REPLICATION PASSWORD 'secret'; GRANT SELECT ON orders TO reader, old;
         CREATE ROLE holder LOGIN REPLICATION IN ROLE reader",
    );
    let data = shop.server.directory().join("data");
    for request in [
        "-nodes -subj /CN=localhost -keyout server.key -out server.crt",
        "-passout pass:sesame -subj /CN=holder -keyout client.key -out client.crt",
    ] {
        let mut openssl = std::process::Command::new("openssl");
        openssl.args(["req", "-x509", "-newkey", "rsa:2048"]).args(request.split(' ')).current_dir(&data);
        assert!(openssl.output().unwrap().status.success());
    }
    chown(data.join("server.key"), Some(data.metadata().unwrap().uid()), None).unwrap();
    let rules = "host all postgres all trust\nhostssl all reader all scram-sha-256\nhost all old all md5\n\
                 hostssl all holder all cert\nlocal all all password\n";
    std::fs::write(data.join("pg_hba.conf"), rules).unwrap();
    shop.sql("ALTER SYSTEM SET ssl = on");
    shop.sql("ALTER SYSTEM SET ssl_ca_file = 'client.crt'");
    shop.server.restart().unwrap();
    let source = |options: &str| {
        // Hashing the password in a debug build can exceed the default timeout on a busy machine.
        let connection = format!(
            "port={} dbname={} password=secret connect_timeout=100 {options}",
            shop.server.port(),
            shop.database
        );
        PostgresSource::table(connection, "orders").slot(&shop.database).publication("Every 'table'")
    };
    assert_says(&shop.refusal(source("user=reader")), "Ask the table's owner to run it");
    shop.sql("CREATE TABLE other (id int); CREATE PUBLICATION \"Every 'table'\" FOR ALL TABLES");
    shop.stop(shop.copied(source("user=reader channel_binding=disable")));
    let sources = [
        source("user=reader sslmode=require channel_binding=require").root_certificate(data.join("server.crt")),
        source(&format!(
            "user=holder hostaddr=127.0.0.1 sslmode=verify-ca sslrootcert={0}/server.crt sslcert={0}/client.crt \
             sslkey={0}/client.key sslpassword=sesame",
            data.display()
        )),
        source("user=old sslmode=disable"),
        source(&format!("user=reader host={}", shop.server.directory().display())),
    ];
    for (id, source) in sources.into_iter().enumerate() {
        let running = shop.start(source);
        shop.sql(&format!("INSERT INTO orders VALUES ({id}); INSERT INTO other VALUES (9); TRUNCATE other"));
        shop.await_change(&running, &format!("insert {id}"));
        shop.stop(running);
    }
}
