//! What the soak measures at the end of each day, and its plot.

use std::path::{Path, PathBuf};
use std::{fs, io};

use millpond::BoxError;

const NAMES: [&str; 5] = ["resident MiB", "descriptors", "files", "MiB on disk", "ms for a start"];
type Day = [f64; NAMES.len()];

pub fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in directory.read_dir()? {
        let path = entry?.path();
        found.extend(if path.is_dir() { files(&path)? } else { vec![path] });
    }
    Ok(found)
}

pub fn measure(pond: &Path, start_ms: f64) -> Result<Day, BoxError> {
    let (status, files) = (fs::read_to_string("/proc/self/status")?, files(pond)?);
    let resident = status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1).ok_or("no VmRSS")?;
    let bytes: u64 = files.iter().flat_map(fs::metadata).map(|file| file.len()).sum();
    let descriptors = fs::read_dir("/proc/self/fd")?.count();
    Ok([
        resident.parse::<f64>()? / 1024.0,
        descriptors as f64,
        files.len() as f64,
        bytes as f64 / 1_048_576.0,
        start_ms,
    ])
}

/// Plots each figure. Fails if its mean in the fourth week is more than a tenth above that in the second.
pub fn judge(days: &[Day], plot: &Path) -> Result<(), BoxError> {
    let (mut panels, mut grown) = (String::new(), Vec::new());
    for (number, name) in NAMES.into_iter().enumerate() {
        let values = Vec::from_iter(days.iter().map(|day| day[number]));
        let [second, fourth] = [7, 21].map(|first| values[first..first + 7].iter().sum::<f64>() / 7.0);
        let highest = values.iter().copied().fold(0.0, f64::max);
        let title = format!("{name}: {second:.1} in week 2, {fourth:.1} in week 4, at most {highest:.1}");
        println!("{title}");
        grown.extend((fourth > 1.1 * second).then_some(name));
        let points =
            values.iter().enumerate().map(|(day, value)| format!("{},{:.1} ", 20 * day, -90.0 * value / highest));
        panels += &format!(
            "<g transform='translate(20 {})'><text y='-100'>{title}</text><path d='M0 -90V0H580' fill='none' stroke='gray'/>\
             <polyline points='{}' fill='none' stroke='teal' stroke-width='2'/></g>",
            130 * (number + 1),
            String::from_iter(points)
        );
    }
    fs::write(plot, format!("<svg xmlns='http://www.w3.org/2000/svg' width='620' height='670'>{panels}</svg>"))?;
    if grown.is_empty() { Ok(()) } else { Err(format!("these have grown: {grown:?}; see {}", plot.display()).into()) }
}
