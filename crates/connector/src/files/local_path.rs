//! Refuses paths that are not meant as the file system would take them.

use std::path::{Component, Path};

use crate::error::{Error, Result};

/// Checks a local path or pattern of a program. `what` names the setting, such as "the directory of a file sink".
///
/// ```
/// use millpond_connector::files::check_local_path;
///
/// assert!(check_local_path("/var/lib/orders".as_ref(), "the input").is_ok());
/// assert!(check_local_path("s3:/shop/orders".as_ref(), "the input").is_err());
/// ```
///
/// # Errors
/// [`Configuration`](crate::ErrorKind::Configuration) if the path is empty, or begins with `~`, a variable such as `$HOME`, or the
/// scheme of a URL.
pub fn check_local_path(path: &Path, what: &str) -> Result<()> {
    // Messages quote only the first part, because the rest of a URL may have a secret.
    let first = match path.components().next() {
        None => return Err(Error::configuration(format!("{what} is an empty text. Set it to a path"))),
        Some(Component::Normal(first)) => first.to_str().unwrap_or_default(),
        Some(_) => return Ok(()),
    };
    let is_scheme = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let mistake = if first.starts_with(['~', '$']) {
        "which only a shell expands. Write the full path"
    } else if first.strip_suffix(':').is_some_and(is_scheme) {
        "like a URL, but is used as a local path. Where an object store is possible, give its URL as a text with both slashes, \
         such as s3://bucket/prefix (in Rust, to `ObjectSink` or `ObjectFiles`). Otherwise write a plain path"
    } else {
        return Ok(());
    };
    Err(Error::configuration(format!(
        "{what} begins with `{first}`, {mistake}, or `./{first}` for a directory of this name"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_for_a_shell_or_a_store_is_refused() {
        let check = |path: &str| check_local_path(path.as_ref(), "the input").map_err(|error| error.to_string());
        for path in ["", "~", "~/in/*", "~ada/in", "$HOME/in", "s3:/shop/in", "s3a://id:sesame@shop", "file:///in"] {
            let error = check(path).unwrap_err();
            assert!(error.starts_with("the input ") && !error.contains("sesame"), "{error}");
        }
        for path in [".", "in", "./~/in", "/~/in", "in/~", "in~", "12:30/in", "./s3:/in"] {
            assert_eq!(check(path), Ok(()));
        }
    }
}
