//! libpq's files of services and of passwords.

use std::fs;
use std::io::Read;
use std::path::Path;

use super::syntax::Parameters;

/// Maximum size of a file.
const FILE_BYTES: u64 = 16 << 20;

/// Returns the text of a file. One that cannot be read counts as empty.
pub(super) fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    match fs::File::open(path).and_then(|file| file.take(FILE_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > FILE_BYTES => {
            Err(format!("its file of services or passwords is larger than {FILE_BYTES} bytes. Remove unused entries"))
        }
        // A comment in another encoding must not hide the entries.
        Ok(_) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(_) => Ok(String::new()),
    }
}

/// Like [`read`], for a regular file to which only its owner has access.
pub(super) fn read_private(path: &Path) -> Result<String, String> {
    match fs::metadata(path).ok().filter(fs::Metadata::is_file) {
        #[cfg(unix)]
        Some(file) if std::os::unix::fs::MetadataExt::mode(&file) & 0o077 != 0 => {
            tracing::warn!(
                ?path,
                "the password file is ignored, because others have access to it. Set its mode to 0600"
            );
            Ok(String::new())
        }
        Some(_) => read(path),
        None => Ok(String::new()),
    }
}

/// Returns the options of a service, if the file has it.
pub(super) fn service(text: &str, name: &str) -> Option<Parameters> {
    let heading = format!("[{name}]");
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.find(|line| *line == heading)?;
    let pairs = lines.take_while(|line| !line.starts_with('[')).map(|line| line.split_once('=').unwrap_or((line, "")));
    Some(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

/// Returns the first password for this host, port, database and user.
pub(super) fn password(text: &str, wanted: [&str; 4]) -> Option<String> {
    text.lines().find_map(|line| {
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
