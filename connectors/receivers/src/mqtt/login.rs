//! The broker's URL, and the login there.

use std::time::Duration;

use percent_encoding::percent_decode_str;
use rumqttc::{
    Client, ConnectReturnCode, Connection, ConnectionError, Event, MqttOptions, Packet, TlsConfiguration, Transport,
};
use url::Url;

const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// Maximum size of a packet in the protocol.
const PACKET_LIMIT_BYTES: usize = 256 << 20;

/// Returns the client's options; `None` if the URL is invalid.
pub(super) fn options(url: &str, client_id: &str) -> Option<MqttOptions> {
    // The login stays as written: programs have passwords with a bare `/`, `?` or `#`, at which a URL's host would end.
    let (scheme, rest) = url.split_once("://")?;
    let (login, address) = rest.rsplit_once('@').map_or((None, rest), |(login, address)| (Some(login), address));
    let url = Url::parse(&format!("{scheme}://{address}")).ok()?;
    let (port, transport) = match url.scheme() {
        "mqtt" => (1883, Transport::Tcp),
        "mqtts" => (8883, Transport::tls_with_config(TlsConfiguration::Native)),
        _ => return None,
    };
    let mut options = MqttOptions::new(client_id, url.host_str()?, url.port().unwrap_or(port));
    // The broker keeps the session, and with it what is not acknowledged.
    options.set_clean_session(false).set_manual_acks(true).set_keep_alive(KEEP_ALIVE);
    options.set_max_packet_size(PACKET_LIMIT_BYTES, PACKET_LIMIT_BYTES).set_transport(transport);
    if let Some(login) = login {
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        options.set_credentials(user, password);
    }
    url[url::Position::BeforePath..].bytes().all(|byte| byte == b'/').then_some(options)
}

/// A connection, and whether the broker has kept the session.
type Connected = Result<(Client, Connection, bool), Box<ConnectionError>>;

/// Returns whether the broker is available, and does not accept this client.
pub(super) fn is_refusal(error: &ConnectionError) -> bool {
    matches!(error, ConnectionError::ConnectionRefused(code) if *code != ConnectReturnCode::ServiceUnavailable)
}

/// Connects with the percent-decoded login, or else with the literal one, because a password may contain a `%`.
pub(super) fn log_in(options: MqttOptions, capacity: usize) -> Connected {
    let mut decoded = options.clone();
    if let Some(login) = options.credentials() {
        let [user, password] =
            [&login.username, &login.password].map(|text| percent_decode_str(text).decode_utf8_lossy());
        decoded.set_credentials(user, password);
    }
    let differs = decoded.credentials() != options.credentials();
    match connect(decoded, capacity) {
        // It is a refusal only if both are refused.
        Err(first) if differs => {
            connect(options, capacity).map_err(|second| if is_refusal(&first) { second } else { first })
        }
        outcome => outcome,
    }
}

fn connect(options: MqttOptions, capacity: usize) -> Connected {
    let (client, mut connection) = Client::new(options, capacity);
    // Connecting has a limit of its own, and would begin anew after a shorter one.
    loop {
        if let Event::Incoming(Packet::ConnAck(answer)) =
            connection.recv().map_err(|_| ConnectionError::RequestsDone)??
        {
            return Ok((client, connection, answer.session_present));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    #[test]
    fn a_password_is_decoded_and_else_taken_literally() {
        let broker = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("mqtt://ada:p%40ss@{}", broker.local_addr().unwrap());
        let options = options(&url, "pond").unwrap();
        let client = std::thread::spawn(move || log_in(options, 1).map(drop));
        // The return codes for "not authorized" and "accepted".
        for (password, code) in [("p@ss", 5), ("p%40ss", 0)] {
            let (mut stream, mut head) = (broker.accept().unwrap().0, [0; 2]);
            stream.read_exact(&mut head).unwrap();
            let mut login = vec![0; head[1].into()];
            stream.read_exact(&mut login).unwrap();
            assert!(login.ends_with(password.as_bytes()), "{}", login.escape_ascii());
            stream.write_all(&[0x20, 2, 0, code]).unwrap();
        }
        client.join().unwrap().unwrap();
    }

    #[test]
    fn a_url_names_broker_and_login() {
        let options = |url: &str| options(url, "pond");
        let plain = options("mqtt://broker").unwrap();
        assert_eq!((plain.broker_address(), plain.credentials()), (("broker".into(), 1883), None));
        let full = options("mqtts://ada:p@ss:word@broker:1234/").unwrap();
        assert_eq!(full.broker_address(), ("broker".into(), 1234));
        assert!(format!("{:?}", full.credentials()).contains("p@ss:word"));
        assert_eq!(options("MQTT://[::1]").unwrap().broker_address(), ("[::1]".into(), 1883));
        assert_eq!(options("mqtt://ada:1/?#@broker").unwrap().credentials().unwrap().password, "1/?#");
        for wrong in [
            "mqtt://broker/topic",
            "mqtt://broker?tls=1",
            "mqtt://a b",
            "broker:1883",
            "http://broker",
            "mqtt://",
            "mqtt://broker:x",
        ] {
            assert!(options(wrong).is_none(), "{wrong}");
        }
    }
}
