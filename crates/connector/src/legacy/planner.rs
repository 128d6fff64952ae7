//! Which release has made a plan, and with which defaults.

/// The releases that differ in how they have computed a batch, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    /// 581ced1 and fdf0251, whose plans do not say who has made them.
    First,
    /// 72b0c910.
    Second,
    /// d796706b, which had an edition.
    Third,
}

/// What a plan of an earlier release says about its maker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planner {
    pub release: Release,
    /// If the program had edition 2, the name and the place of each safe default that it has turned off.
    pub allowed: Option<Vec<(String, String)>>,
}

impl Planner {
    /// Decodes the number of the rules and the edition. Returns `None` if no release has written these bytes.
    pub fn decode(bytes: &[u8]) -> Option<Planner> {
        let (release, edition) = match bytes {
            [2] => (Release::Second, &[][..]),
            [3, edition @ ..] => (Release::Third, edition),
            _ => return None,
        };
        // UTF-8 never has the separator.
        let parts = edition.split(|byte| *byte == 0xff).map(|part| String::from_utf8(part.to_vec()).ok());
        let allowed = match &parts.collect::<Option<Vec<_>>>()?[..] {
            [number] if number.is_empty() => None,
            [number, names @ ..] if number == "\x02" && names.len() % 2 == 0 => {
                Some(names.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect())
            }
            _ => return None,
        };
        Some(Planner { release, allowed })
    }

    /// Returns where the plan was computed without the safe default that d796706b has for the doubt with this name.
    pub fn without_default(&self, doubt: &str) -> Places {
        let Some(allowed) = &self.allowed else { return Places::All };
        Places::Some(allowed.iter().filter(|(name, _)| name == doubt).map(|(_, place)| place.clone()).collect())
    }
}

/// A set of sources, operators and sinks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Places {
    All,
    Some(Vec<String>),
}

impl Default for Places {
    fn default() -> Self {
        Places::Some(Vec::new())
    }
}

impl Places {
    /// Returns whether the set has this name. A name includes its columns, and that of a view includes its operators.
    pub fn has(&self, name: &str) -> bool {
        let is_part = |rest: &str| rest.is_empty() || rest.starts_with(':') || rest.starts_with(".sql-");
        match self {
            Places::All => true,
            Places::Some(places) => places.iter().any(|place| name.strip_prefix(place).is_some_and(is_part)),
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == Places::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_is_off_without_the_edition_and_where_it_was_allowed() {
        let off = |bytes: &[u8], at| Planner::decode(bytes).unwrap().without_default("paced_watermark").has(at);
        assert!(off(b"\x02", "time") && off(b"\x03", "time") && !off(b"\x03\x02", "time"));
        let allowed = b"\x03\x02\xffpaced_watermark\xfftime";
        assert_eq!(["time", "time:a", "times"].map(|at| off(allowed, at)), [true, true, false]);
    }

    #[test]
    fn bytes_that_no_release_has_written_are_not_decoded() {
        for bytes in [&b"\x04"[..], b"\x02\x02", b"\x03\x03", b"\x03\x02\xffunescaped_text", b""] {
            assert_eq!(Planner::decode(bytes), None, "{bytes:?}");
        }
    }
}
