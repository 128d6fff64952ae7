//! Lists a broker's transactions with a raw Kafka protocol request (ListTransactions, version 0). Kafka's command-line
//! tool would take a second to start Java, and librdkafka does not support this request.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::{Error, ErrorKind, Result};

const LIST_TRANSACTIONS: u16 = 66;
const LIMIT: Duration = Duration::from_secs(30);
/// Pause before retrying while the coordinator is loading.
const REST: Duration = Duration::from_millis(50);
const COORDINATOR_LOAD_IN_PROGRESS: u16 = 14;
/// Maximum size of a valid response.
const ANSWER_LIMIT_BYTES: u32 = 64 << 20;

/// A transaction that is neither committed nor aborted.
///
/// ```no_run
/// use millpond_chaos::broker::KafkaBroker;
/// use millpond_chaos::{LIMIT, Lineage, Result, World};
///
/// fn frozen_during_a_transaction(broker: &KafkaBroker, lineage: &mut Lineage, world: &mut dyn World) -> Result<()> {
///     world.feed()?;
///     let mut process = lineage.start("before-commit=stop@2")?;
///     process.wait_frozen(LIMIT)?;
///     for open in broker.open_transactions()? {
///         println!("{} is {}", open.transactional_id, open.state);
///     }
///     process.kill()?;
///     // The next process has to end the transaction.
///     lineage.finish(world)?;
///     assert_eq!(broker.open_transactions()?, []);
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The transactional id of the producer.
    pub transactional_id: String,
    /// The producer id assigned by the broker.
    pub producer_id: i64,
    /// `Ongoing`, `PrepareCommit` or `PrepareAbort`.
    pub state: String,
}

pub(crate) fn open_transactions(broker: SocketAddr) -> Result<Vec<OpenTransaction>> {
    let failed = |error: io::Error| {
        Error::new(ErrorKind::Retry, format!("cannot request the transactions of {broker}")).because(error)
    };
    let deadline = Instant::now() + LIMIT;
    let all = loop {
        let answer = ask(broker).map_err(failed)?;
        match read(&answer) {
            Some(all) => break all,
            // The coordinator was just reassigned: on a busy machine, a broker occasionally loses contact with its own
            // controller.
            None if error_of(&answer) == Some(COORDINATOR_LOAD_IN_PROGRESS) && Instant::now() < deadline => {
                std::thread::sleep(REST);
            }
            None => {
                let what = format!("cannot parse the list of transactions from {broker}: {answer:?}");
                return Err(Error::new(ErrorKind::Failed, what));
            }
        }
    };
    Ok(all.into_iter().filter(|one| matches!(&one.state[..], "Ongoing" | "PrepareCommit" | "PrepareAbort")).collect())
}

fn ask(broker: SocketAddr) -> io::Result<Vec<u8>> {
    let mut request = Vec::new();
    request.extend(LIST_TRANSACTIONS.to_be_bytes());
    request.extend(0_u16.to_be_bytes()); // version
    request.extend(1_u32.to_be_bytes()); // correlation
    request.extend((-1_i16).to_be_bytes()); // no client id
    request.push(0); // no tagged fields in the header
    request.extend([1, 1, 0]); // no filter of states, none of producers, no tagged fields
    exchange(broker, &request)
}

/// Sends a request to exactly this broker, and returns its response.
pub(super) fn exchange(broker: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut broker = TcpStream::connect_timeout(&broker, LIMIT)?;
    broker.set_read_timeout(Some(LIMIT))?;
    broker.write_all(&(request.len() as u32).to_be_bytes())?;
    broker.write_all(request)?;
    let mut length = [0; 4];
    broker.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > ANSWER_LIMIT_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("an answer of {length} bytes")));
    }
    let mut answer = vec![0; length as usize];
    broker.read_exact(&mut answer)?;
    Ok(answer)
}

/// Parses all transactions of a response; `None` if it contains an error or is malformed.
fn read(answer: &[u8]) -> Option<Vec<OpenTransaction>> {
    let mut bytes = Bytes(answer);
    if bytes.error()? != 0 {
        return None;
    }
    for _ in 1..bytes.varint()? {
        bytes.text()?;
    }
    let mut found = Vec::new();
    for _ in 1..bytes.varint()? {
        let transactional_id = bytes.text()?;
        let producer_id = i64::from_be_bytes(bytes.take(8)?.try_into().ok()?);
        let state = bytes.text()?;
        bytes.tags()?;
        found.push(OpenTransaction { transactional_id, producer_id, state });
    }
    Some(found)
}

/// Returns the error code of a response.
fn error_of(answer: &[u8]) -> Option<u16> {
    Bytes(answer).error()
}

/// The remaining bytes of a response.
struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, left) = self.0.split_at_checked(count)?;
        self.0 = left;
        Some(taken)
    }

    /// Reads the error code, which follows the header.
    fn error(&mut self) -> Option<u16> {
        self.take(4)?; // correlation
        self.tags()?;
        self.take(4)?; // throttled for
        Some(u16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..35).step_by(7) {
            let byte = self.take(1)?[0];
            value |= u64::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Reads a string whose length is encoded plus one.
    fn text(&mut self) -> Option<String> {
        let length = self.varint()?.checked_sub(1)?;
        Some(String::from_utf8_lossy(self.take(length as usize)?).into_owned())
    }

    fn tags(&mut self) -> Option<()> {
        for _ in 0..self.varint()? {
            self.varint()?;
            let length = self.varint()?;
            self.take(length as usize)?;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_with_transactions_is_read() {
        let mut answer = vec![0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 3];
        for (id, producer, state) in [("word count", 4_u8, "Ongoing"), ("b", 5, "CompleteAbort")] {
            answer.push(id.len() as u8 + 1);
            answer.extend(id.as_bytes());
            answer.extend([0, 0, 0, 0, 0, 0, 0, producer]);
            answer.push(state.len() as u8 + 1);
            answer.extend(state.as_bytes());
            answer.push(0);
        }
        answer.push(0);
        let found = read(&answer).expect("an answer");
        assert_eq!(found.len(), 2);
        assert_eq!(
            (&found[0].transactional_id[..], found[0].producer_id, &found[0].state[..]),
            ("word count", 4, "Ongoing")
        );
        assert_eq!(found[1].state, "CompleteAbort");
    }

    #[test]
    fn an_error_and_an_answer_cut_short_are_none() {
        let loading = [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 14, 1, 1, 0];
        assert_eq!(read(&loading), None);
        assert_eq!(error_of(&loading), Some(COORDINATOR_LOAD_IN_PROGRESS));
        assert_eq!(read(&[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 3, 9]), None);
    }
}
