//! Reads an `interval` in the style `iso_8601`, such as `P1DT-2H3.5S`.

const SECOND_NS: i128 = 1_000_000_000;

/// Returns seconds, rounded down, and nanoseconds. A day has 24 hours. Returns `None` for months and years.
pub fn seconds_and_nanos(text: &str) -> Option<[i64; 2]> {
    let text = text.strip_prefix('P')?;
    let (mut date, mut time) = text.split_once('T').unwrap_or((text, ""));
    let hours = take(&mut date, 'D')? * 24 + take(&mut time, 'H')?;
    let ns = (hours * 60 + take(&mut time, 'M')?) * 60 + take(&mut time, 'S')?;
    let parts = [ns.div_euclid(SECOND_NS).try_into().ok()?, ns.rem_euclid(SECOND_NS) as i64];
    (date.is_empty() && time.is_empty()).then_some(parts)
}

/// Removes the number of a unit from the beginning of `rest`, and returns it in billionths.
fn take(rest: &mut &str, unit: char) -> Option<i128> {
    let Some((number, after)) = rest.split_once(unit) else { return Some(0) };
    *rest = after;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    // Limits the number, so that no sum overflows.
    whole.parse::<i64>().ok()?;
    format!("{whole}{fraction:0<9.9}").parse().ok()
}
