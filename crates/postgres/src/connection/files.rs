//! libpq's files of services and of passwords.

use std::fs;
use std::path::Path;

use super::syntax::Parameters;

/// Returns the options of a service, if the file has it.
pub(super) fn service(path: &Path, name: &str) -> Option<Parameters> {
    let (text, heading) = (fs::read_to_string(path).ok()?, format!("[{name}]"));
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.find(|line| *line == heading)?;
    let pairs = lines.take_while(|line| !line.starts_with('[')).map(|line| line.split_once('=').unwrap_or((line, "")));
    Some(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

/// Returns the first password for this host, port, database and user.
pub(super) fn password(path: &Path, wanted: [&str; 4]) -> Option<String> {
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::mode(&fs::metadata(path).ok().filter(fs::Metadata::is_file)?) & 0o077 != 0 {
        tracing::warn!(?path, "the password file is ignored, because others have access to it. Set its mode to 0600");
        return None;
    }
    fs::read_to_string(path).ok()?.lines().find_map(|line| {
        let (mut fields, mut characters) = (vec![String::new()], line.chars());
        while let Some(character) = characters.next() {
            match character {
                ':' => fields.push(String::new()),
                '\\' => fields.last_mut()?.push(characters.next().unwrap_or('\\')),
                other => fields.last_mut()?.push(other),
            }
        }
        let fits = fields.iter().zip(wanted).all(|(field, wanted)| field == "*" || field == wanted);
        fields.into_iter().nth(4).filter(|_| fits)
    })
}
