//! Kafka's frames: a length, then a request or an answer.

use std::io::{self, Read};
use std::net::TcpStream;

/// Maximum frame size. Kafka sends nothing larger.
const FRAME_LIMIT_BYTES: u32 = 256 << 20;

/// Reads a frame, including its length prefix.
pub(super) fn read_frame(from: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let bytes = u32::from_be_bytes(length);
    if bytes > FRAME_LIMIT_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a frame of {bytes} bytes")));
    }
    let mut frame = length.to_vec();
    frame.resize(4 + bytes as usize, 0);
    from.read_exact(&mut frame[4..])?;
    Ok(frame)
}

/// Removes all brokers, and the controller, from the answer to a metadata request of version 9 or later. `None` if the
/// answer is cut off.
pub(super) fn without_brokers(frame: &[u8]) -> Option<Vec<u8>> {
    /// Length prefix, correlation id, an empty list of tags and the throttle time.
    const BROKERS_AT: usize = 4 + 4 + 1 + 4;
    // Lengths are increased by one; zero means null. All of them fit into one byte here.
    let after_text = |at: usize| frame.get(at).map(|length| at + usize::from(*length).max(1));
    let mut at = BROKERS_AT + 1;
    for _ in 1..*frame.get(BROKERS_AT)? {
        // Node id, host, port, rack and an empty list of tags.
        at = after_text(after_text(at + 4)? + 4)? + 1;
    }
    let controller_at = after_text(at)?;
    let (cluster_id, topics) = (frame.get(at..controller_at)?, frame.get(controller_at + 4..)?);
    let body = [&frame[4..BROKERS_AT], &[1], cluster_id, &(-1_i32).to_be_bytes(), topics].concat();
    Some([&(body.len() as u32).to_be_bytes(), &body[..]].concat())
}
