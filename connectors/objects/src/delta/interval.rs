//! Parses the times in a table's properties, such as `interval 7 days`. Each number has at most 32 bits.

pub(super) const DAY_MS: i64 = 24 * 3600 * 1000;

pub(super) fn interval_ms(text: &str) -> Option<i64> {
    let words: Vec<&str> = text.split_whitespace().skip_while(|word| *word == "interval").collect();
    let part_ms = |part: &[&str]| {
        let unit_ms = match part.get(1)?.trim_end_matches('s') {
            "millisecond" => 1,
            "second" => 1000,
            "minute" => 60_000,
            "hour" => 3_600_000,
            "day" => DAY_MS,
            "week" => 7 * DAY_MS,
            _ => return None,
        };
        Some(i64::from(part[0].parse::<u32>().ok()?) * unit_ms)
    };
    words.chunks(2).map(part_ms).reduce(|sum, part| sum?.checked_add(part?))?
}
