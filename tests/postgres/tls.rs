//! An encrypted connection, with and without a certificate that the server must match.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::{PermissionsExt, chown};
use std::process::Command;

use millpond::postgres::PostgresSink;
use millpond_chaos::PostgresServer;

use crate::write;

/// Has the connection string in a process that the test starts with another environment.
const CHILD: &str = "TLS_CHILD_CONNECTION";

fn openssl(arguments: &str) {
    let output = Command::new("openssl").args(arguments.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_server_is_verified_if_a_root_certificate_is_given() {
    if let Ok(connection) = std::env::var(CHILD) {
        return write(PostgresSink::to(connection, "out"), vec![1_u64]).unwrap();
    }
    let place = tempfile::tempdir().unwrap();
    let at = |name: &str| place.path().join(name).display().to_string();
    for (name, host) in [("right", "localhost"), ("other", "elsewhere")] {
        openssl(&format!(
            "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN={host} -addext subjectAltName=DNS:{host} -keyout {} -out {}",
            at(&format!("{name}.key")),
            at(&format!("{name}.crt"))
        ));
    }
    let plain = crate::Database::with("CREATE TABLE out (value bigint)");
    let sink = |mode: &str| PostgresSink::to(plain.connection() + mode, "out").root_certificate(at("right.crt"));
    let error = write(sink(""), vec![1_u64]).unwrap_err().to_string();
    assert!(
        ["does not support TLS", "root_certificate", "sslmode=prefer"].iter().all(|part| error.contains(part)),
        "{error}"
    );
    write(sink(" sslmode=prefer"), vec![1_u64]).unwrap();

    let server = PostgresServer::start(&[]).unwrap();
    let owner = fs::metadata(server.directory()).unwrap();
    for (from, to) in [("right.key", "server.key"), ("right.crt", "server.crt")] {
        let to = server.directory().join("data").join(to);
        fs::copy(place.path().join(from), &to).unwrap();
        fs::set_permissions(&to, fs::Permissions::from_mode(0o600)).unwrap();
        chown(&to, Some(owner.uid()), Some(owner.gid())).unwrap();
    }
    server.query("postgres", "CREATE TABLE out (value bigint)").unwrap();
    server.query("postgres", "ALTER SYSTEM SET ssl = on").unwrap();
    // Only encrypted connections.
    let hba = server.directory().join("data/pg_hba.conf");
    fs::write(&hba, "hostssl all all 127.0.0.1/32 trust\n").unwrap();
    server.restart().unwrap();
    let sink = |host: &str, mode: &str| {
        let port = server.port();
        PostgresSink::to(format!("host={host} port={port} user=postgres dbname=postgres sslmode={mode}"), "out")
    };
    let refused = |sink: PostgresSink, expected: &str| {
        let sink = sink.server_timeout(std::time::Duration::ZERO);
        let error = write(sink, vec![1_u64]).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    };
    refused(sink("localhost", "disable"), "no pg_hba.conf entry");
    refused(sink("localhost", "require").root_certificate(at("other.crt")), "certificate verify failed");
    refused(sink("127.0.0.1", "require").root_certificate(at("right.crt")), "certificate verify failed");
    refused(sink("localhost", "require").root_certificate(at("missing.crt")), "cannot read the root certificate");
    write(sink("localhost", "require").root_certificate(at("right.crt")), vec![1_u64]).unwrap();
    server.query("postgres", "DELETE FROM millpond_cursors").unwrap();
    write(sink("127.0.0.1", "require"), vec![2_u64]).unwrap();
    assert_eq!(server.query("postgres", "SELECT sum(value) FROM out").unwrap(), "3\n");

    let accepted = |sink: PostgresSink| {
        server.query("postgres", "DELETE FROM millpond_cursors").unwrap();
        write(sink, vec![1_u64]).unwrap();
    };
    let (right, other) = (at("right.crt"), at("other.crt"));
    accepted(sink("localhost", &format!("verify-full sslrootcert={right} client_encoding=UTF8")));
    accepted(sink("127.0.0.1", &format!("verify-ca sslrootcert={right}")));
    for (mode, root) in [("verify-full", &right[..]), ("verify-ca", &other), ("require", &other)] {
        refused(sink("127.0.0.1", &format!("{mode} sslrootcert={root}")), "certificate verify failed");
    }

    // The system trusts the server, which counts only if it is asked to.
    for (root, is_accepted) in [(&other[..], false), ("system", true)] {
        server.query("postgres", "DELETE FROM millpond_cursors").unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "tls::the_server_is_verified_if_a_root_certificate_is_given"]);
        child.env(CHILD, format!("host=localhost port={}", server.port())).env("SSL_CERT_FILE", &right);
        child.envs([("PGUSER", "postgres"), ("PGSSLMODE", "verify-full"), ("PGSSLROOTCERT", root)]);
        let said = String::from_utf8(child.output().unwrap().stdout).unwrap();
        assert!(said.contains(if is_accepted { "1 passed" } else { "certificate verify failed" }), "{said}");
    }
}
