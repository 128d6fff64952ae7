//! Files, HTTP, processes and hashes for `reqsign`. Its own adapters have no limits.

use std::io::{self, Read};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use millpond_connector::BoxError;
use object_store::aws::AmazonS3ConfigKey;
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{CommandExecute, CommandOutput, Context, Error, FileRead, HttpSend, Result, StaticEnv};
use ring::{digest, hmac};

use super::Config;

/// Maximum time of a request.
const REQUEST_LIMIT: Duration = Duration::from_secs(30);
/// Maximum time of a `credential_process`.
const PROCESS_LIMIT: Duration = Duration::from_secs(60);
/// Maximum size of a file, an answer or an output with credentials.
const LIMIT_BYTES: usize = 16 << 20;

pub(super) fn client(config: &Config) -> millpond_connector::Result<reqwest::Client> {
    let failed = |error| millpond_connector::Error::configuration("cannot set up TLS or the proxy").with_source(error);
    let builder = config.clients.for_tokens(|key| config.all.get(&AmazonS3ConfigKey::Client(key)));
    builder.and_then(|builder| builder.timeout(REQUEST_LIMIT).build()).map_err(failed)
}

pub(super) fn context(config: &Config) -> millpond_connector::Result<Context> {
    let environment = StaticEnv { home_dir: config.home(), envs: config.environment.clone().into_iter().collect() };
    Ok(Context::new()
        .with_env(environment)
        .with_file_read(Files)
        .with_crypto(Ring)
        .with_http_send(Http(client(config)?)))
}

pub(super) fn read(input: impl Read) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if input.take(LIMIT_BYTES as u64 + 1).read_to_end(&mut content)? > LIMIT_BYTES {
        return Err(io::Error::other(format!("it has more than {LIMIT_BYTES} bytes")));
    }
    Ok(content)
}

pub(super) async fn body(mut answer: reqwest::Response, limit_bytes: usize) -> std::result::Result<Bytes, BoxError> {
    let mut body = Vec::new();
    while let Some(chunk) = answer.chunk().await.map_err(reqwest::Error::without_url)? {
        if body.len() + chunk.len() > limit_bytes {
            return Err(format!("the answer has more than {limit_bytes} bytes").into());
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.into())
}

#[derive(Debug)]
struct Files;

impl FileRead for Files {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>> {
        std::fs::File::open(path)
            .and_then(read)
            .map_err(|error| Error::unexpected(format!("cannot read {path}: {error}")).with_source(error))
    }
}

#[derive(Debug)]
struct Http(reqwest::Client);

impl HttpSend for Http {
    async fn http_send(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>> {
        // The URL can contain a token.
        let failed = |error: reqwest::Error| Error::unexpected(error.without_url().to_string()).set_retryable(true);
        let answer = self.0.execute(request.try_into().map_err(failed)?).await.map_err(failed)?;
        let mut response = http::Response::new(Bytes::new());
        (*response.status_mut(), *response.headers_mut()) = (answer.status(), answer.headers().clone());
        *response.body_mut() = body(answer, LIMIT_BYTES).await.map_err(|error| Error::unexpected(error.to_string()))?;
        Ok(response)
    }
}

/// Appends a command line to the arguments of a shell. `reqsign` would split it without regard to single quotes.
#[derive(Debug)]
pub(super) struct Shell(pub(super) String);

impl CommandExecute for Shell {
    async fn command_execute(&self, program: &str, arguments: &[&str]) -> Result<CommandOutput> {
        let mut command = Command::new(program);
        command.args(arguments).arg(&self.0).stdin(Stdio::null()).stdout(Stdio::piped());
        let output = tokio::task::spawn_blocking(|| run(command)).await.unwrap_or_else(|error| Err(error.into()));
        output.map_err(|error| Error::unexpected(format!("`credential_process` has failed: {error}")))
    }
}

fn run(mut command: Command) -> io::Result<CommandOutput> {
    let (mut child, began) = (command.spawn()?, Instant::now());
    let stdout = child.stdout.take().expect("it is piped");
    let output = std::thread::Builder::new().spawn(|| read(stdout))?;
    while began.elapsed() < PROCESS_LIMIT {
        if let Some(status) = child.try_wait()?.filter(|_| output.is_finished()) {
            let stdout = output.join().expect("reading does not panic")?;
            return Ok(CommandOutput {
                status: status.code().unwrap_or(-1),
                stdout,
                stderr: "see standard error".into(),
            });
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    child.kill().and_then(|()| child.wait())?;
    Err(io::Error::other(format!("it has not ended within {PROCESS_LIMIT:?}")))
}

#[derive(Debug)]
struct Ring;

fn array<const N: usize>(hash: impl AsRef<[u8]>) -> Result<[u8; N]> {
    Ok(hash.as_ref().try_into().expect("the length of this hash"))
}

impl CryptoProvider for Ring {
    fn sha1(&self, input: &[u8]) -> Result<[u8; 20]> {
        array(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, input))
    }

    fn sha256(&self, input: &[u8]) -> Result<[u8; 32]> {
        array(digest::digest(&digest::SHA256, input))
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> Result<[u8; 20]> {
        array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key), input))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32]> {
        array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input))
    }
}
