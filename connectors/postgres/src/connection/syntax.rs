//! The two forms of libpq's connection strings. The client's own parser refuses options that it does not know.
//!
//! No error quotes the string, because any part of it may belong to the password.

use std::collections::BTreeMap;

pub(super) type Parameters = BTreeMap<String, String>;

/// Maximum size of a connection string.
const TEXT_BYTES: usize = 1 << 20;

const NEITHER: &str = "it is neither a URL (postgres://user@host/database) nor a list (host=localhost dbname=shop)";

pub(super) fn parse(text: &str) -> Result<Parameters, &'static str> {
    match ["postgres://", "postgresql://"].iter().find_map(|scheme| text.strip_prefix(scheme)) {
        _ if text.len() > TEXT_BYTES => Err("it is longer than 1 MiB. Pass certificates by the names of their files"),
        Some(rest) if has_stray_at(rest) => Err("in a URL, write an `@` of the password as %40"),
        Some(rest) => url(rest).ok_or(NEITHER),
        None => list(text).map(collect).ok_or(NEITHER),
    }
}

/// The last value of an option counts, except that repeated hosts add up, with their ports.
fn collect(pairs: Vec<(String, String)>) -> Parameters {
    let has_hosts = ["host", "hostaddr"].iter().any(|name| pairs.iter().filter(|(key, _)| key == name).count() > 1);
    let mut all = Parameters::new();
    for (key, value) in pairs {
        let earlier = all.remove(&key).filter(|_| has_hosts && ["host", "hostaddr", "port"].contains(&key.as_str()));
        all.insert(key, earlier.map(|earlier| earlier + ",").unwrap_or_default() + &value);
    }
    all
}

fn list(mut text: &str) -> Option<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    while !text.trim().is_empty() {
        let (key, rest) = text.split_once('=')?;
        let quoted = rest.trim_start().strip_prefix('\'');
        let (mut characters, mut value) = (quoted.unwrap_or(rest.trim_start()).chars(), String::new());
        loop {
            match (characters.next(), quoted.is_some()) {
                (None, false) | (Some('\''), true) => break,
                (Some(space), false) if space.is_whitespace() => break,
                (Some('\\'), _) => value.extend(characters.next()),
                (other, _) => value.push(other?),
            }
        }
        pairs.push((key.trim().to_owned(), value));
        text = characters.as_str();
    }
    Some(pairs)
}

/// Not with the crate `url`, which takes only one host.
fn url(text: &str) -> Option<Parameters> {
    let decode = |text: &str| percent_encoding::percent_decode_str(text).decode_utf8().ok().map(String::from);
    let (login, rest) = split_login(text);
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (addresses, database) = rest.split_once('/').unwrap_or((rest, ""));
    let addresses = addresses.split(',').map(|address| match address.strip_prefix('[') {
        Some(rest) => rest.split_once("]:").or_else(|| Some((rest.strip_suffix(']')?, ""))),
        None => Some(address.split_once(':').unwrap_or((address, ""))),
    });
    let (hosts, ports): (Vec<_>, Vec<_>) = addresses.collect::<Option<_>>()?;
    let (hosts, ports) = (hosts.join(","), ports.join(","));
    let parts = [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", database)];
    let pair = |(key, value): (&str, &str)| decode(key).zip(decode(value));
    let mut all: Parameters = parts.into_iter().filter(|part| !part.1.is_empty()).map(pair).collect::<Option<_>>()?;
    let options =
        query.split_terminator('&').map(|option| if option == "ssl=true" { "sslmode=require" } else { option });
    all.extend(collect(options.map(|option| pair(option.split_once('=')?)).collect::<Option<_>>()?));
    Some(all)
}

/// An `@` in an option, as in `db/shop?user=me@example`, ends no login.
fn split_login(url: &str) -> (&str, &str) {
    url.split_once('@').filter(|(login, _)| !login.contains("?user=") && !login.contains("&user=")).unwrap_or(("", url))
}

/// Returns whether the login of a URL ends at an `@` of the password. The rest of the password would be printed, and looked up as
/// a host.
fn has_stray_at(url: &str) -> bool {
    let (login, rest) = split_login(url);
    // The name of a database may have an `@`, but no port or path after it.
    let second = rest.split('?').next().and_then(|rest| rest.split_once('@'));
    second.is_some_and(|(start, end)| !start.contains('/') || end.contains([':', '/']))
        || login.contains('?') && login.contains("password=")
}
