//! The format of `java.util.Properties`.

/// Returns the keys and values in order. Values are trimmed, as Kafka does.
pub(super) fn parse(text: &str) -> Vec<(String, String)> {
    let (mut lines, mut found) = (text.trim_start_matches('\u{feff}').lines().map(str::trim_start), Vec::new());
    while let Some(first) = lines.find(|line| !line.is_empty() && !line.starts_with(['#', '!'])) {
        let mut line = first.to_owned();
        while line.chars().rev().take_while(|letter| *letter == '\\').count() % 2 == 1 {
            line.pop();
            line += lines.next().unwrap_or_default();
        }
        let (key, rest) = line.split_at(line.find(['=', ':', ' ', '\t']).unwrap_or(line.len()));
        let rest = rest.trim_start();
        found.push((unescape(key), unescape(rest.strip_prefix(['=', ':']).unwrap_or(rest)).trim().to_owned()));
    }
    found
}

fn unescape(text: &str) -> String {
    let (mut letters, mut units) = (text.chars(), Vec::new());
    while let Some(mut letter) = letters.next() {
        if letter == '\\' {
            let hex = letters.as_str().strip_prefix('u').and_then(|rest| rest.get(..4));
            if let Some(unit) = hex.and_then(|hex| u16::from_str_radix(hex, 16).ok()) {
                units.push(unit);
                letters.nth(4);
                continue;
            }
            letter = match letters.next() {
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                Some('f') => '\x0c',
                other => other.unwrap_or(letter),
            };
        }
        units.extend_from_slice(letter.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

#[cfg(test)]
mod tests {
    #[test]
    fn comments_separators_escapes_and_continued_lines_are_read() {
        let text = "\u{feff}# no \\\r\na = b=c \r\n\n ! no\nd:e\\:\\u00e4\\\\\nf  g \\\n   #h\ni\nj=\\";
        let found: Vec<_> = super::parse(text).iter().map(|(key, value)| format!("{key}>{value}")).collect();
        assert_eq!(found, ["a>b=c", "d>e:ä\\", "f>g #h", "i>", "j>"]);
    }
}
