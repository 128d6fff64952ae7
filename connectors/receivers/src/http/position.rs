//! What an HTTP source stores with its events.

use millpond_connector::bytes::Reader;

/// How far the stream was read.
#[derive(Debug, PartialEq)]
pub(super) enum Position {
    Nothing,
    /// The id of the last event.
    Id(String),
    /// When the last event arrived, if it had no id.
    Time(u64),
}

impl Position {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Position::Nothing => Vec::new(),
            Position::Id(id) => [b"i", id.as_bytes()].concat(),
            Position::Time(ms) => format!("t{ms}").into_bytes(),
        }
    }

    pub(super) fn decode(bytes: Option<Vec<u8>>) -> millpond_connector::Result<Self> {
        let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) else { return Ok(Position::Nothing) };
        let mut reader = Reader::new("the position of an HTTP source", &bytes);
        let (kind, text) = (reader.u8()?, String::from_utf8_lossy(&bytes[1..]));
        match kind {
            b'i' => Ok(Position::Id(text.into_owned())),
            b't' => text.parse().map(Position::Time).map_err(|_| reader.broken("its time is not a number")),
            _ => Err(reader.unknown("kind", kind)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_comes_back_as_stored() {
        for position in [Position::Nothing, Position::Id("7-ü".into()), Position::Id(String::new()), Position::Time(7)]
        {
            assert_eq!(Position::decode(Some(position.encode())).unwrap(), position);
        }
        assert_eq!(Position::decode(None).unwrap(), Position::Nothing);
    }

    #[test]
    fn a_later_kind_of_position_is_called_newer() {
        let Err(error) = Position::decode(Some(b"x7".to_vec())) else { panic!("it was accepted") };
        assert!(error.to_string().contains("was written by a newer Millpond"), "{error}");
    }
}
