//! A TCP server that stores the lines it has sent. A client sends the number of lines that it has, and receives all
//! later ones. It can also ask over HTTP, and receives them as server-sent events.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::Result;

/// How often an idle connection checks whether the server has been dropped.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A server that runs until it is dropped.
#[derive(Debug)]
pub struct LineServer {
    address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    lines: Mutex<Vec<String>>,
    more: Condvar,
    ended: AtomicBool,
}

impl LineServer {
    /// Starts a server without lines.
    pub fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let shared: Arc<Shared> = Arc::default();
        let of_thread = Arc::clone(&shared);
        thread::spawn(move || {
            for client in listener.incoming() {
                if of_thread.ended.load(Ordering::Relaxed) {
                    return;
                }
                let (Ok(client), shared) = (client, Arc::clone(&of_thread)) else { continue };
                // Errors are expected, because clients are killed.
                thread::spawn(move || serve(client, &shared));
            }
        });
        Ok(LineServer { address, shared })
    }

    /// Returns the address of the server.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// Adds lines.
    pub fn give(&self, lines: impl IntoIterator<Item = String>) {
        self.shared.lines.lock().unwrap_or_else(PoisonError::into_inner).extend(lines);
        self.shared.more.notify_all();
    }
}

impl Drop for LineServer {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
        // Wakes the listening thread.
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(mut client: TcpStream, shared: &Shared) -> std::io::Result<()> {
    let mut position = [0; 8];
    client.read_exact(&mut position)?;
    let is_http = position.starts_with(b"GET /");
    let mut sent = if is_http { begin_events(&mut client)? } else { u64::from_le_bytes(position) as usize };
    while !shared.ended.load(Ordering::Relaxed) {
        let text: String = {
            let lines = shared.lines.lock().unwrap_or_else(PoisonError::into_inner);
            let waited = shared.more.wait_timeout_while(lines, LOOK_EVERY, |lines| lines.len() <= sent);
            let (lines, _) = waited.unwrap_or_else(PoisonError::into_inner);
            let new = lines.get(sent..).unwrap_or_default();
            let first = sent + 1;
            sent += new.len();
            let event = |(number, line): (usize, &String)| match is_http {
                true => format!("id: {}\ndata: {line}\n\n", first + number),
                false => format!("{line}\n"),
            };
            new.iter().enumerate().map(event).collect()
        };
        client.write_all(text.as_bytes())?;
    }
    Ok(())
}

/// Reads the rest of a request, begins the answer, and returns the id of the last event that the client has.
fn begin_events(client: &mut TcpStream) -> std::io::Result<usize> {
    let lines = BufReader::new(client.try_clone()?).lines().map_while(std::io::Result::ok);
    let headers: Vec<String> = lines.take_while(|line| !line.is_empty()).map(|line| line.to_lowercase()).collect();
    let last = headers.iter().find_map(|header| header.strip_prefix("last-event-id:")?.trim().parse().ok());
    client.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\n")?;
    Ok(last.unwrap_or(0))
}
