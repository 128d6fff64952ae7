//! Java's own format of keystores.

/// The magic number and the version.
pub(super) const JKS: &[u8] = &[0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2];

/// Returns the trusted certificates as DER. They are not encrypted. `bytes` follow [`JKS`].
pub(super) fn in_jks(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    fn number(bytes: &mut &[u8], width: usize) -> Option<usize> {
        Some(bytes.split_off(..width)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }
    fn field<'b>(bytes: &mut &'b [u8], width: usize) -> Option<&'b [u8]> {
        let length = number(bytes, width)?;
        bytes.split_off(..length)
    }
    let (bytes, mut found) = (&mut bytes, Vec::new());
    for _ in 0..number(bytes, 4)? {
        let (is_key, _alias, _time) = (number(bytes, 4)? == 1, field(bytes, 2)?, number(bytes, 8)?);
        let chain = if is_key { field(bytes, 4).and_then(|_| number(bytes, 4))? } else { 1 };
        for _ in 0..chain {
            let (_format, certificate) = (field(bytes, 2)?, field(bytes, 4)?);
            found.extend((!is_key).then_some(certificate));
        }
    }
    Some(found)
}
