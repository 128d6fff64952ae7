//! The settings and files with which Postgres and Kafka log in, and the console's requests with their tokens.

#![allow(clippy::duplicate_mod, reason = "`connection` keeps its parsers private")]

#[path = "../../../../crates/console/src/access.rs"]
mod access;
#[path = "../../../../connectors/postgres/src/connection/mod.rs"]
mod connection;
#[path = "../../../../connectors/postgres/src/connection/files.rs"]
mod files;
#[path = "../../../../crates/console/src/framing.rs"]
mod framing;
#[path = "../../../../connectors/kafka/src/java/jks.rs"]
mod jks;
#[path = "../../../../connectors/kafka/src/java/names.rs"]
mod names;
#[path = "../../../../connectors/postgres/src/connection/syntax.rs"]
mod syntax;

use std::io::ErrorKind;

use self::access::Access;
use self::connection::Connection;
use crate::check::{FLAT_BYTES, watched, within};
use crate::http::Request;

pub(super) fn run(input: &[u8]) {
    let Some((&which, bytes)) = input.split_first() else { return };
    let text = String::from_utf8_lossy(bytes);
    match which % 8 {
        0 => connection_string(&text),
        1 => drop(within(limit(bytes), bytes, |_| files::service(&text, "shop").ok_or("no service"))),
        2 => password_file(&text),
        3 => java_property(&text),
        4 => drop(watched(bytes, |_| jks::in_jks(bytes).ok_or("damaged"))),
        5 => super::postgres::login(bytes, which / 8),
        _ => console(bytes, 16 + usize::from(which / 8)),
    }
}

/// One separator makes a host or a field.
fn limit(bytes: &[u8]) -> usize {
    FLAT_BYTES + 256 * bytes.len()
}

fn escaped(text: &str, special: char) -> String {
    text.replace('\\', r"\\").replace(special, &format!(r"\{special}"))
}

fn connection_string(text: &str) {
    let resolve = |text: &str| Connection::resolve(text, None, "", &|_| None);
    // The input must not choose a file to read.
    if !syntax::parse(text).is_ok_and(|options| options.contains_key("passfile")) {
        within(limit(text.as_bytes()), text.as_bytes(), |_| resolve(text));
    }
    if !text.is_empty() && !text.contains('\0') {
        let in_url = percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC);
        for whole in [format!("password='{}'", escaped(text, '\'')), format!("postgres://u:{in_url}@db")] {
            assert_eq!(resolve(&whole).expect("it is valid").config.get_password(), Some(text.as_bytes()));
        }
    }
}

fn password_file(text: &str) {
    let find = |text: &str| files::password(text, ["db", "5432", "shop", "me"]);
    within(limit(text.as_bytes()), text.as_bytes(), |_| find(text).ok_or("no password"));
    let password = text.replace(['\r', '\n'], "");
    assert_eq!(find(&format!("db:*:shop:me:{}\n", escaped(&password, ':'))), Some(password));
}

fn java_property(text: &str) {
    let (key, value) = text.split_once('=').unwrap_or_default();
    // The regular expressions have caches.
    within((16 << 20) + limit(text.as_bytes()), text.as_bytes(), |_| {
        names::untranslatable(key, value).map_or(Ok(names::translate(key.into(), value.into())), Err)
    });
    let login = format!("a.PlainLoginModule required password=\"{}\";", escaped(value, '"'));
    assert_eq!(names::translate("sasl.jaas.config".into(), login), [("sasl.password".into(), value.into())]);
}

fn console(bytes: &[u8], packet_bytes: usize) {
    let whole = request(bytes, usize::MAX);
    assert_eq!(request(bytes, packet_bytes), whole, "the request depends on the packets");
    let Some(request) = whole else { return };
    let admits = |token: &str| {
        let outcome = Access::new().host("pond").token(token).check(&request);
        outcome.err().is_none_or(|answer| answer.header("set-cookie").is_some())
    };
    admits("open sesame");
    // No request can contain this one.
    assert!(!admits(&"a".repeat(bytes.len())), "a request without the token is admitted");
}

fn request(bytes: &[u8], packet_bytes: usize) -> Option<Request> {
    let mut packets = bytes.chunks(packet_bytes);
    within(limit(bytes), bytes, |_| {
        framing::read(|received| {
            received.extend_from_slice(packets.next().ok_or(ErrorKind::UnexpectedEof)?);
            Ok(())
        })
    })
}
