//! What connection strings mean. Nothing connects.

use std::io::Write;

use super::*;

fn resolve(text: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
    let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
    Connection::resolve(text, None, "", &variable).map(|connection| connection.config)
}

/// Compares with what the client's own parser makes of a list.
#[track_caller]
fn assert_means(text: &str, variables: &[(&str, &str)], list: &str) {
    let list =
        format!("application_name='' connect_timeout=10 keepalives_idle=30 target_session_attrs=read-write {list}");
    assert_eq!(resolve(text, variables), Ok(list.parse().unwrap()), "{text}");
}

#[test]
fn urls_and_lists_have_the_meaning_of_libpq() {
    for (text, list) in [
        ("postgresql://", "host=localhost"),
        (
            "postgres://u:a%2Fb@[::1]:7,b/my%20shop?ssl=true",
            "user=u password=a/b host=::1,b port=7, dbname='my shop' sslmode=require",
        ),
        ("postgres://u:a/b?c@:7", "user=u password=a/b?c host=localhost port=7"),
        ("postgres://a:1/d?port=2&user=me@there", "host=a port=2 dbname=d user=me@there"),
        ("postgres://%2Frun/d?sslmode=verify-full", "host=/run dbname=d sslmode=disable"),
        (r"password = 'a \'\\' port=1 port=2 sslmode=allow user=", r"host=localhost password='a \'\\' port=2"),
        ("host=a port=1 host=b port=2 keepalives_count=3 gssencmode=disable", "host=a,b port=1,2 keepalives_retries=3"),
    ] {
        assert_means(text, &[], list);
    }
}

#[test]
fn the_string_beats_its_service_which_beats_the_environment() {
    let files =
        ["[x]\nuser=x\n[s]\n# note\nhost=b\nport=2\n[y]\nuser=y", "a:1:*:*:wrong\na:2:*:u:se\\:same\n*:*:*:*:last"]
            .map(|text| {
                let mut file = tempfile::NamedTempFile::new().unwrap();
                file.write_all(text.as_bytes()).map(|()| file).unwrap()
            });
    let [services, passwords] = files.each_ref().map(|file| file.path().to_str().unwrap());
    let variables = [
        ("PGSERVICEFILE", services),
        ("PGPASSFILE", passwords),
        ("PGPORT", "3"),
        ("PGUSER", "u"),
        ("PGSSLMODE", "require"),
    ];
    assert_means("service=s host=a", &variables, "host=a port=2 user=u sslmode=require password=se:same");
    assert_means("host=a,b port=2 sslmode=disable", &variables, "host=a,b port=2 user=u sslmode=disable");
    let rooted =
        Connection::resolve("", Some(Path::new("r")), "", &|name| (name == "PGSSLMODE").then(|| "disable".into()));
    assert_eq!(rooted.unwrap().config.get_ssl_mode(), tokio_postgres::config::SslMode::Require);
}

#[test]
fn a_refusal_names_its_option_and_no_value() {
    for (text, expected) in [
        ("sslmode=sesame", "sslmode is not supported. Use one of disable"),
        ("sslmode=verify-ca", "Set sslrootcert"),
        ("sslmode=require sslrootcert=system", "needs sslmode=verify-full"),
        ("port=sesame", "`port`"),
        ("password=open sesame=1", "unknown option"),
        ("password='sesame", "neither a URL"),
        ("service=sesame", "service is not defined"),
    ] {
        let error = resolve(text, &[]).unwrap_err();
        assert!(error.contains(expected) && !error.contains("sesame"), "{error}");
    }
    assert_eq!(resolve("", &[("PGSSLCRL", "list")]).unwrap_err(), "PGSSLCRL is not supported. Remove it");
}

#[test]
fn files_may_have_comments_in_any_encoding_and_sizes_are_limited() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"# caf\xe9\n*:*:*:*:sesame\n[s]\nhost=a\n").unwrap();
    let variables = ["PGSERVICEFILE", "PGPASSFILE"].map(|name| (name, file.path().to_str().unwrap()));
    assert_means("service=s", &variables, "host=a password=sesame");
    file.as_file().set_len((16 << 20) + 1).unwrap();
    for text in ["service=s password=a", "host=a"] {
        assert!(resolve(text, &variables).unwrap_err().contains("larger than 16777216 bytes"));
    }
    assert_means("host=a password=b", &variables, "host=a password=b");
    assert!(resolve(&format!("user={}", "a".repeat(1 << 20)), &[]).unwrap_err().contains("longer than 1 MiB"));
}
