//! Questions about the state of a running victim, over a Unix socket. The victim answers like a service would: on threads of
//! its own, and with [`Running::state`] for each question.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use millpond::{ErrorKind, Running};
use serde::{Deserialize, Serialize};

use super::Setup;
use crate::{Finding, Result};

/// Time after which a question to a served operator is asked again.
const SERVED_WITHIN: Duration = Duration::from_millis(5);

/// The counts of several words after a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The newest batch that the counts include, in ms.
    pub batch: u64,
    /// The counts, in the order of the words.
    pub counts: Vec<Option<u64>>,
}

/// Asks the successive processes of a lineage.
#[derive(Debug)]
pub struct Asker {
    socket: PathBuf,
    connection: Option<BufReader<UnixStream>>,
}

impl Asker {
    /// Creates an asker without connecting. `socket` is [`Setup::questions`].
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Asker { socket: socket.into(), connection: None }
    }

    /// Asks for the counts of words. Returns `None` if there is no process, or if it dies before it has answered.
    ///
    /// # Errors
    /// The error that the process got instead of the counts.
    pub fn ask(&mut self, words: &[&str]) -> Result<Option<Answer>> {
        let line = match self.exchange(words) {
            Ok(line) if line.ends_with('\n') => line,
            _ => {
                self.connection = None;
                return Ok(None);
            }
        };
        let answer: std::result::Result<Answer, String> = serde_json::from_str(&line)?;
        answer.map(Some).map_err(Finding::new)
    }

    fn exchange(&mut self, words: &[&str]) -> io::Result<String> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(BufReader::new(UnixStream::connect(&self.socket)?)),
        };
        connection.get_mut().write_all(&line(&words)?)?;
        let mut answer = String::new();
        connection.read_line(&mut answer)?;
        Ok(answer)
    }
}

/// Answers questions about the operator that counts words, until the process ends.
pub(super) fn answer(setup: &Setup, socket: &Path, running: &Running) -> io::Result<()> {
    // A killed process has left its socket behind.
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket)?;
    let (setup, running) = (setup.clone(), running.clone());
    thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let (setup, running) = (setup.clone(), running.clone());
            thread::spawn(move || serve(&connection, &setup, &running));
        }
    });
    Ok(())
}

fn serve(mut connection: &UnixStream, setup: &Setup, running: &Running) -> io::Result<()> {
    for question in BufReader::new(connection).lines() {
        let words: Vec<String> = serde_json::from_str(&question?)?;
        let answer = count(setup, running, &words).map_err(|error| error.to_string());
        connection.write_all(&line(&answer)?)?;
    }
    Ok(())
}

fn count(setup: &Setup, running: &Running, words: &[String]) -> millpond::Result<Answer> {
    let found = loop {
        let counts = running.state::<String, u64>(setup.called("counts"))?;
        if !setup.serves_counts {
            break counts.get_many(words)?;
        }
        // Before a served operator shows its first batch, a question waits until nothing is left to compute again. Only new
        // questions notice what is shown until then.
        match counts.timeout(SERVED_WITHIN).get_many(words) {
            Err(error) if error.kind() == ErrorKind::Retry => {}
            found => break found?,
        }
    };
    Ok(Answer { batch: found.batch().as_ms(), counts: found.into_inner() })
}

/// Encodes a message as a line of JSON.
fn line(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}
