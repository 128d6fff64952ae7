//! Answers the server's requests for a password.

use millpond_connector::{Error, Result};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::frontend;
use tokio_postgres::{Config, config};

use super::pgoutput::Input;
use super::retry;
use super::wire::{Wire, lost};

/// The codes of the server's authentication messages.
const ACCEPTED: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;

pub(super) fn authenticate(wire: &mut Wire, config: &Config, user: &str, certificate: Option<Vec<u8>>) -> Result<()> {
    let password = config.get_password().unwrap_or_default();
    let certificate = certificate.filter(|_| config.get_channel_binding() != config::ChannelBinding::Disable);
    let (method, data) = request(wire)?;
    let can_bind = method == SASL && data.split(|byte| *byte == 0).any(|name| name == SCRAM_SHA_256_PLUS.as_bytes());
    let (mechanism, binding) = match certificate {
        Some(hash) if can_bind => (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash)),
        _ if config.get_channel_binding() == config::ChannelBinding::Require => {
            return Err(Error::configuration("the server does not use channel binding"));
        }
        Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
        None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
    };
    match method {
        ACCEPTED => Ok(()),
        CLEARTEXT => wire.send(|out| frontend::password_message(password, out)),
        MD5 => {
            let hash = md5_hash(user.as_bytes(), password, Input(&data).fixed()?);
            wire.send(|out| frontend::password_message(hash.as_bytes(), out))
        }
        SASL => {
            let mut scram = ScramSha256::new(password, binding);
            wire.send(|out| frontend::sasl_initial_response(mechanism, scram.message(), out))?;
            scram.update(&request(wire)?.1).map_err(lost)?;
            wire.send(|out| frontend::sasl_response(scram.message(), out))?;
            scram.finish(&request(wire)?.1).map_err(lost)
        }
        _ => Err(Error::configuration(format!("authentication method {method} is not supported: use scram-sha-256"))),
    }
}

/// Returns code and data of the next authentication message.
fn request(wire: &mut Wire) -> Result<(u32, Vec<u8>)> {
    let (b'R', body) = wire.next()? else { return Err(retry("the server has not asked for authentication")) };
    let mut input = Input(&body);
    Ok((input.u32()?, input.0.to_vec()))
}
