//! Splits the URLs of objects, and hides their secrets. Time and memory are linear in the length of a URL.

/// Splits a URL into its scheme, the bucket or server, and the path.
pub(crate) fn split(url: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let (place, path) = rest.split_once('/').unwrap_or((rest, ""));
    (!place.is_empty()).then_some((scheme, place, path))
}

/// Stands for a secret in a URL.
pub(crate) const HIDDEN: &str = "(hidden secret)";

/// Hides a login, and a query with a key or a signature. `Location::open` refuses a URL that had one.
pub(crate) fn without_secrets(url: String) -> String {
    let Some((scheme, rest)) = url.split_once(":/").filter(|(scheme, _)| *scheme != "file") else { return url };
    let rest = rest.trim_start_matches('/');
    // A secret may contain slashes, and so end this part early.
    let place = rest.split('/').next().unwrap_or_default();
    // The name of a user may contain `@`, but `container@account:443` is no login.
    let has_password = place.rsplit_once(':').is_some_and(|(before, port)| {
        let may_have_port =
            (scheme == "hdfs" && !before.contains('@')) || (before.contains('@') && !before.contains(':'));
        !may_have_port || port.parse::<u16>().is_err()
    });
    let is_secret = |query: &str| {
        ["sig=", "signature=", "secret", "key=", "token="].iter().any(|name| query.to_lowercase().contains(name))
    };
    match (rest.rsplit_once('@'), rest.split_once('?')) {
        // The last `@` can be part of either secret.
        (_, Some((_, query))) if has_password && is_secret(query) => format!("{scheme}://{HIDDEN}"),
        (Some((_, address)), _) if has_password => {
            format!("{scheme}://{HIDDEN}@{}", address.split('?').next().unwrap_or_default())
        }
        (_, Some((address, query))) if is_secret(query) => format!("{scheme}://{address}?{HIDDEN}"),
        _ => url,
    }
}
