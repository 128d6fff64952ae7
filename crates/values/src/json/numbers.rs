//! Numbers as they are written in JSON text.

/// A double keeps any number with this many significant digits.
const SAFE_DIGITS: usize = 15;
/// This many significant digits identify any double.
const DOUBLE_DIGITS: usize = 17;
/// Maximum number of decimal places in `rust_decimal`.
const DECIMAL_PLACES: i64 = 28;

/// The text of a number.
#[derive(Clone, Copy)]
pub(super) struct Number<'a>(pub(super) &'a str);

impl<'a> Number<'a> {
    /// Returns the numbers of a document in order, without those in strings.
    pub(super) fn all_in(mut json: &'a [u8]) -> impl Iterator<Item = Number<'a>> {
        std::iter::from_fn(move || {
            let (mut at, mut is_in_string) = (0, false);
            loop {
                match json.get(at)? {
                    b'"' => is_in_string = !is_in_string,
                    b'\\' => at += 1,
                    b'-' | b'0'..=b'9' if !is_in_string => break,
                    _ => {}
                }
                at += 1;
            }
            let is_part = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
            let (number, rest) = json[at..].split_at(json[at..].iter().take_while(is_part).count());
            json = rest;
            str::from_utf8(number).ok().map(Number)
        })
    }

    pub(super) fn double(self) -> f64 {
        self.0.parse().unwrap_or(f64::NAN)
    }

    /// Returns the digits without leading zeros, and the power of ten of the last one.
    fn written(self) -> (String, i64) {
        let (digits, exponent) = self.0.split_once(['e', 'E']).unwrap_or((self.0, "0"));
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let mut digits = [whole, fraction].concat();
        digits.drain(..digits.len() - digits.trim_start_matches(['-', '0']).len());
        (digits, i64::from(exponent.parse().unwrap_or(i32::MIN)) - fraction.len() as i64)
    }

    /// Like [`written`](Self::written), without trailing zeros. Equal amounts have equal results.
    fn significant(self) -> (String, i64) {
        let (mut digits, power) = self.written();
        let zeros = digits.len() - digits.trim_end_matches('0').len();
        digits.truncate(digits.len() - zeros);
        if digits.is_empty() { (digits, 0) } else { (digits, power + zeros as i64) }
    }

    fn is_integer(self) -> bool {
        !self.0.contains(['.', 'e', 'E'])
    }

    fn fits_64_bits(self) -> bool {
        self.0.parse::<i64>().is_ok() || self.0.parse::<u64>().is_ok()
    }

    /// Returns whether the number can lose digits if it reaches its field as a double.
    pub(super) fn is_long(self) -> bool {
        if self.0.len() <= SAFE_DIGITS && !self.0.contains(['e', 'E']) {
            return false;
        }
        if self.is_integer() {
            return !self.fits_64_bits();
        }
        let own = self.significant();
        own.1 < -DECIMAL_PLACES || own != Number(&format!("{:e}", self.double())).significant()
    }

    /// Returns whether it is a usual way to write a double, like `0.10000000000000001` for `0.1`.
    pub(super) fn names_a_double(self) -> bool {
        !self.is_integer() && self.significant().0.len() <= DOUBLE_DIGITS && self.double() != 0.0
    }

    /// Returns whether `printf` writes exactly these digits for a double.
    pub(super) fn is_printed_double(self) -> bool {
        let own = self.significant();
        let places = own.0.len().clamp(1, 100) - 1;
        !self.is_integer() && own == Number(&format!("{:.places$e}", self.double())).significant()
    }

    /// Returns whether `rust_decimal` parses it without rounding. That crate itself refuses what is too large.
    pub(super) fn fits_fixed_point(self) -> bool {
        let (digits, power) = self.significant();
        power >= -DECIMAL_PLACES && digits.parse::<u128>().is_ok_and(|digits| digits < 1 << 96)
    }
}
