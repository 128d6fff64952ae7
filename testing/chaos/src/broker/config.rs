//! Broker settings: addresses on free loopback ports, and properties for a single-node Kafka in tests.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::hash::{BuildHasher, RandomState};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;

use super::{Error, ErrorKind, Result};

/// The ports of a broker, all on 127.0.0.1.
#[derive(Clone, Debug)]
pub(crate) struct Ports {
    pub(crate) clients: u16,
    pub(crate) controller: u16,
    pub(crate) behind_proxy: u16,
}

impl Ports {
    /// Finds free ports. They may be taken again before they are used, so the caller must be able to retry.
    ///
    /// They are below the range that the operating system uses for outgoing connections. In that range, a client that
    /// keeps reconnecting to a dead broker would occasionally be assigned the broker's own port, connect to itself, and
    /// prevent the broker from restarting.
    pub(crate) fn free() -> Result<Self> {
        const LOWEST: u64 = 10_000;
        const HIGHEST: u64 = 30_000;
        let mut found = Vec::new();
        for try_number in 0..1000_u32 {
            let random = RandomState::new().hash_one(try_number);
            let port = (LOWEST + random % (HIGHEST - LOWEST)) as u16;
            // Listeners stay open until all ports are found, so that the ports differ.
            if let (Ok(claim), Ok(listener)) =
                (UdpSocket::bind(("127.0.0.1", port)), TcpListener::bind(("127.0.0.1", port)))
            {
                // A server may need minutes to listen. The same port of UDP keeps other tests from choosing it, until this process ends.
                std::mem::forget(claim);
                found.push((port, listener));
            }
            if let [(clients, _), (controller, _), (behind_proxy, _)] = &found[..] {
                return Ok(Ports { clients: *clients, controller: *controller, behind_proxy: *behind_proxy });
            }
        }
        Err(Error::new(ErrorKind::Retry, format!("no free port on 127.0.0.1 between {LOWEST} and {HIGHEST}")))
    }

    pub(crate) fn overlap(&self, other: &Ports) -> bool {
        let theirs = [other.clients, other.controller, other.behind_proxy];
        [self.clients, self.controller, self.behind_proxy].iter().any(|port| theirs.contains(port))
    }

    /// Returns whether all ports are currently free.
    pub(crate) fn are_free(&self) -> bool {
        [self.clients, self.controller, self.behind_proxy]
            .iter()
            .all(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
    }
}

/// Returns the content of the broker's configuration file.
pub(crate) fn server_properties(
    ports: &Ports,
    data: &Path,
    proxy: Option<SocketAddr>,
    extra: &BTreeMap<String, String>,
) -> String {
    let Ports { clients, controller, behind_proxy } = ports;
    let mut listeners = format!("PLAINTEXT://127.0.0.1:{clients}");
    // A broker that joins a cluster is not a controller.
    if extra.get("process.roles").is_none_or(|roles| roles.contains("controller")) {
        listeners += &format!(",CONTROLLER://127.0.0.1:{controller}");
    }
    let mut advertised = format!("PLAINTEXT://127.0.0.1:{clients}");
    if let Some(proxy) = proxy {
        write!(listeners, ",PROXIED://127.0.0.1:{behind_proxy}").unwrap_or_default();
        write!(advertised, ",PROXIED://{proxy}").unwrap_or_default();
    }
    let mut settings = BTreeMap::new();
    let mut set = |key: &str, value: &str| settings.insert(key.to_owned(), value.to_owned());
    set("process.roles", "broker,controller");
    set("node.id", "1");
    set("listeners", &listeners);
    set("advertised.listeners", &advertised);
    set("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PROXIED:PLAINTEXT");
    set("controller.listener.names", "CONTROLLER");
    set("inter.broker.listener.name", "PLAINTEXT");
    set("controller.quorum.bootstrap.servers", &format!("127.0.0.1:{controller}"));
    set("log.dirs", &data.display().to_string());
    // There is no second node to replicate to.
    set("offsets.topic.replication.factor", "1");
    set("transaction.state.log.replication.factor", "1");
    set("transaction.state.log.min.isr", "1");
    set("share.coordinator.state.topic.replication.factor", "1");
    set("share.coordinator.state.topic.min.isr", "1");
    // The partitions of these topics are created on first use, which delays the test.
    set("offsets.topic.num.partitions", "1");
    set("transaction.state.log.num.partitions", "1");
    set("group.initial.rebalance.delay.ms", "0");
    // A killed broker may only rejoin after its previous session has ended. Default: 9 s.
    set("broker.session.timeout.ms", "2000");
    set("broker.heartbeat.interval.ms", "300");
    // Ends abandoned transactions soon after their timeout, instead of up to 10 s later.
    set("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500");
    // A misspelled topic should cause an error.
    set("auto.create.topics.enable", "false");
    // Otherwise a topic with many partitions needs a gigabyte of sparse index files.
    set("log.index.size.max.bytes", "1048576");
    // Default: 128 MiB, allocated at the start.
    set("log.cleaner.dedupe.buffer.size", "8388608");
    // Default: 15 s, for which a test of compaction would wait.
    set("log.cleaner.backoff.ms", "2000");
    settings.extend(extra.iter().map(|(key, value)| (key.clone(), value.clone())));

    settings.iter().map(|(key, value)| line(key, value)).collect()
}

/// Returns a line of the broker's configuration file.
pub(crate) fn line(key: &str, value: &str) -> String {
    // A backslash starts an escape sequence in a properties file.
    format!("{key}={}\n", value.replace('\\', "\\\\"))
}

/// Returns the file that identifies the broker and cluster of a data directory.
pub(crate) fn meta_properties(cluster_id: &str, node: u32) -> String {
    format!("version=1\ncluster.id={cluster_id}\nnode.id={node}\ndirectory.id={}\n", random_id())
}

/// Returns the id of the cluster whose data is in a directory, if there is any.
pub(crate) fn cluster_id_in(data: &Path) -> Option<String> {
    let properties = std::fs::read_to_string(data.join("meta.properties")).ok()?;
    properties.lines().find_map(|line| line.strip_prefix("cluster.id=")).map(str::to_owned)
}

/// Returns a new cluster or directory id in Kafka's UUID format: 22 characters of URL-safe base64.
pub(crate) fn random_id() -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let bits = u128::from(RandomState::new().hash_one(0)) << 64 | u128::from(RandomState::new().hash_one(1));
    // The first letter is one of the lower 32, so that the id never looks like a command-line option. 22 letters have
    // 132 bits, so the last letter only contains two.
    let mut id = String::with_capacity(22);
    for place in 0..22 {
        let six = if place == 0 { (bits & 0x1f) as usize } else { (bits.rotate_right(6 * place) & 0x3f) as usize };
        let six = if place == 21 { six & 0x30 } else { six };
        id.push(ALPHABET[six] as char);
    }
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_settings_win() {
        let ports = Ports { clients: 1, controller: 2, behind_proxy: 3 };
        let extra = BTreeMap::from([("auto.create.topics.enable".to_owned(), "true".to_owned())]);
        let text = server_properties(&ports, Path::new("/data"), None, &extra);
        assert!(text.contains("auto.create.topics.enable=true\n"), "{text}");
        assert!(!text.contains("auto.create.topics.enable=false"), "{text}");
        assert!(!text.contains("PROXIED://"), "{text}");
    }

    #[test]
    fn a_proxy_is_what_its_clients_are_told() {
        let ports = Ports { clients: 1, controller: 2, behind_proxy: 3 };
        let proxy = SocketAddr::from(([127, 0, 0, 1], 9));
        let text = server_properties(&ports, Path::new("/data"), Some(proxy), &BTreeMap::new());
        assert!(text.contains("advertised.listeners=PLAINTEXT://127.0.0.1:1,PROXIED://127.0.0.1:9\n"), "{text}");
        assert!(text.contains("PROXIED://127.0.0.1:3\n"), "{text}");
    }

    #[test]
    fn ids_are_uuids_and_differ() {
        let (a, b) = (random_id(), random_id());
        assert_ne!(a, b);
        assert_eq!(a.len(), 22);
        assert!(a.starts_with(|first: char| first.is_ascii_alphanumeric()), "{a}");
    }
}
