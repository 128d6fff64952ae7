//! Estimates the memory of a value.

use serde::Serialize;

use super::{About, Group, Kind, Label, Mismatch, Outcome, Scalar, Visit, walk};

/// The pointer, length and capacity of a string or a vector, and the overhead of its allocation.
const CONTAINER_BYTES: usize = 24 + 16;

/// Estimates the heap usage of `value` in bytes. Also counts parts stored inline, so it tends to overestimate. Unused
/// capacity of containers is not counted.
pub fn heap_estimate<T: Serialize + ?Sized>(value: &T) -> u32 {
    let mut counter = Counter(0, usize::MAX);
    // A value that serde rejects fails at its first encoding, with a proper error.
    let _ = walk(value, &mut counter);
    u32::try_from(counter.0).unwrap_or(u32::MAX)
}

/// Returns whether a value takes more memory than this. It looks at no more of the value than it must.
///
/// ```
/// assert!(millpond_state::is_larger(&vec![0_u64; 1000], 4096));
/// ```
pub fn is_larger<T: Serialize + ?Sized>(value: &T, bytes: usize) -> bool {
    let mut counter = Counter(0, bytes);
    let _ = walk(value, &mut counter);
    counter.0 > bytes
}

/// The bytes so far, and the number at which counting ends.
struct Counter(usize, usize);

#[inline]
fn tag_bytes(about: About) -> usize {
    8 * (usize::from(about.is_some) + usize::from(matches!(about.kind, Kind::None | Kind::Variant(_))))
}

impl Visit for Counter {
    const IS_READABLE: bool = false;

    #[inline(always)]
    fn scalar(&mut self, scalar: Scalar<'_>, about: About) -> Outcome<()> {
        self.0 += match (scalar, about.kind) {
            (_, Kind::Sized(bytes)) => bytes.into(),
            (Scalar::Text(text), Kind::Plain) => CONTAINER_BYTES + text.len(),
            (Scalar::Bytes(bytes), _) => CONTAINER_BYTES + bytes.len(),
            _ => 0,
        } + tag_bytes(about);
        Ok(())
    }

    #[inline]
    fn open(&mut self, group: Group, about: About) -> Outcome<()> {
        self.0 += match group {
            Group::List => CONTAINER_BYTES,
            Group::Map => CONTAINER_BYTES + 24,
            _ => 0,
        } + tag_bytes(about);
        Ok(())
    }

    #[inline]
    fn part<T: Serialize + ?Sized>(&mut self, label: Label, value: &T) -> Outcome<()> {
        // A hash map keeps up to half of its slots empty.
        self.0 += if matches!(label, Label::Value) { 32 } else { 0 };
        if self.0 > self.1 { Err(Mismatch::new("")) } else { walk(value, self) }
    }
}
