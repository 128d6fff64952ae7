//! Resolves a connection string as libpq does: its own options count first, then those of its service, then the environment.

mod files;
mod syntax;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use tokio_postgres::Config;
use tokio_postgres::config::TargetSessionAttrs;

use self::syntax::Parameters;

enum Handling {
    /// The client knows it.
    Client,
    /// It is read here, or has no effect on this client.
    Any,
    /// Like `Any`, and other values are refused.
    OneOf(&'static [&'static str]),
}
use Handling::{Any, Client, OneOf};

const TLS_VERSIONS: Handling = OneOf(&["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"]);

/// The options of libpq, with their environment variables.
const OPTIONS: &[(&str, &str, Handling)] = &[
    ("host", "PGHOST", Client),
    ("hostaddr", "PGHOSTADDR", Client),
    ("port", "PGPORT", Client),
    ("dbname", "PGDATABASE", Client),
    ("user", "PGUSER", Client),
    ("password", "PGPASSWORD", Client),
    ("options", "PGOPTIONS", Client),
    ("application_name", "PGAPPNAME", Client),
    ("channel_binding", "PGCHANNELBINDING", Client),
    ("connect_timeout", "PGCONNECT_TIMEOUT", Client),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS", Client),
    ("sslnegotiation", "PGSSLNEGOTIATION", Client),
    ("tcp_user_timeout", "", Client),
    ("keepalives", "", Client),
    ("keepalives_idle", "", Client),
    ("keepalives_interval", "", Client),
    // The client's name for the next one.
    ("keepalives_retries", "", Client),
    ("keepalives_count", "", Any),
    ("fallback_application_name", "", Any),
    ("passfile", "PGPASSFILE", Any),
    ("service", "", Any),
    ("sslmode", "PGSSLMODE", OneOf(&["disable", "allow", "prefer", "require", "verify-ca", "verify-full"])),
    ("requiressl", "PGREQUIRESSL", OneOf(&["0", "1"])),
    ("sslrootcert", "PGSSLROOTCERT", Any),
    ("sslcert", "PGSSLCERT", Any),
    ("sslkey", "PGSSLKEY", Any),
    ("sslpassword", "", Any),
    ("sslcertmode", "PGSSLCERTMODE", OneOf(&["disable", "allow"])),
    ("sslsni", "PGSSLSNI", OneOf(&["0", "1"])),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", TLS_VERSIONS),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", TLS_VERSIONS),
    // Without effect: texts are UTF-8, and the server must be able to write.
    ("client_encoding", "", Any),
    ("target_session_attrs", "", Any),
    ("sslcompression", "", Any),
    ("krbsrvname", "", Any),
    ("gsslib", "", Any),
    ("gssdelegation", "", Any),
    ("max_protocol_version", "", Any),
    // Demands that the client cannot meet.
    ("min_protocol_version", "PGMINPROTOCOLVERSION", OneOf(&["3.0"])),
    ("gssencmode", "PGGSSENCMODE", OneOf(&["disable", "prefer"])),
    ("sslcrl", "PGSSLCRL", OneOf(&[])),
    ("sslcrldir", "PGSSLCRLDIR", OneOf(&[])),
    ("require_auth", "PGREQUIREAUTH", OneOf(&[])),
    ("requirepeer", "PGREQUIREPEER", OneOf(&[])),
    ("replication", "", OneOf(&[])),
    ("oauth_issuer", "", OneOf(&[])),
];

/// How to connect to a server that can write.
pub(crate) struct Connection {
    pub(crate) config: Config,
    pub(crate) tls: Tls,
}

#[derive(Default, PartialEq)]
pub(crate) struct Tls {
    /// The only certificates that are trusted, or `system`. Without them, the server is not verified.
    pub(crate) roots: Option<PathBuf>,
    pub(crate) verifies_name: bool,
    pub(crate) sends_name: bool,
    /// The client's certificate and key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
    pub(crate) key_password: String,
    /// The lowest and the highest.
    pub(crate) versions: [Option<String>; 2],
}

type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Connection {
    /// `root` is the program's `root_certificate`. The error says what is wrong, without any value.
    pub(crate) fn resolve(
        text: &str,
        root: Option<&Path>,
        application: &str,
        variable: Environment<'_>,
    ) -> Result<Self, String> {
        let mut all = syntax::parse(text)?;
        if root.is_some() {
            all.entry("sslmode".into()).or_insert("verify-full".into());
        }
        let mut all = complete(all, variable)?;
        let given = |key: &str| all.get(key).cloned();
        let hosts = given("host").or(given("hostaddr")).unwrap_or_default();
        let hosts: Vec<&str> = hosts.split(',').map(|host| if host.is_empty() { "localhost" } else { host }).collect();
        let is_local = hosts.iter().all(|host| host.starts_with('/')) && !all.contains_key("hostaddr");
        let (mode, tls) = if is_local { ("disable", Tls::default()) } else { tls(&all, root, variable)? };
        let positive = |key| given(key).filter(|value| !value.parse::<i64>().is_ok_and(|seconds| seconds <= 0));
        let derived = [
            ("host", Some(hosts.join(","))),
            ("password", if all.contains_key("password") { None } else { stored_password(&all, &hosts, variable)? }),
            (
                "application_name",
                given("application_name").or(given("fallback_application_name")).or(Some(application.into())),
            ),
            ("keepalives_retries", positive("keepalives_count")),
            // Every wait has a limit. The client would test a silent connection only after two hours.
            ("connect_timeout", positive("connect_timeout").or(Some("10".into()))),
            ("keepalives_idle", positive("keepalives_idle").or(Some("30".into()))),
        ];
        all.extend(derived.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
        let mut list = format!("sslmode={mode}");
        for (key, ..) in
            OPTIONS.iter().filter(|(key, _, handling)| matches!(handling, Client) && all.contains_key(*key))
        {
            list += &format!(" {key}='{}'", all[*key].replace('\\', "\\\\").replace('\'', "\\'"));
        }
        // The list is well formed, so the client's error names an option and quotes nothing.
        let reason = |error| std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
        let mut config = list.parse::<Config>().map_err(reason)?;
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        Ok(Connection { config, tls })
    }
}

fn in_home(name: &str, variable: Environment<'_>) -> Option<PathBuf> {
    variable("HOME").map(|home| Path::new(&home).join(name)).filter(|path| path.exists())
}

/// Adds the options of the service and of the environment, removes empty ones, and checks the rest.
fn complete(mut all: Parameters, variable: Environment<'_>) -> Result<Parameters, String> {
    if let Some(name) = all.remove("service").or_else(|| variable("PGSERVICE")).filter(|name| !name.is_empty()) {
        let own = variable("PGSERVICEFILE").map(PathBuf::from).or_else(|| in_home(".pg_service.conf", variable));
        let shared = variable("PGSYSCONFDIR").map(|directory| Path::new(&directory).join("pg_service.conf"));
        let find = |path: &PathBuf| files::read(path).map(|text| files::service(&text, &name)).transpose();
        let found = own.iter().chain(&shared).find_map(find).transpose()?;
        let found = found.ok_or("its service is not defined. Set PGSERVICEFILE to the file that has it")?;
        all = found.into_iter().chain(all).collect();
    }
    let is_unknown = all.keys().any(|key| OPTIONS.iter().all(|(known, ..)| key != known));
    for (key, name, handling) in OPTIONS {
        let origin = if all.contains_key(*key) { key } else { name };
        let value = all.remove(*key).or_else(|| Some(*name).filter(|name| !name.is_empty()).and_then(variable));
        let Some(value) = value.filter(|value| !value.is_empty()) else { continue };
        match handling {
            _ if value.contains('\0') => return Err(format!("{origin} has a zero byte")),
            OneOf([]) => return Err(format!("{origin} is not supported. Remove it")),
            OneOf(values) if !values.contains(&value.as_str()) => {
                return Err(format!("this value of {origin} is not supported. Use one of {}", values.join(", ")));
            }
            _ => all.insert((*key).into(), value),
        };
    }
    if is_unknown {
        return Err(
            "it has an unknown option. Use the names of libpq, and put a value with spaces into single quotes".into()
        );
    }
    Ok(all)
}

/// Returns the client's `sslmode`, and what it leaves to the connector.
fn tls(all: &Parameters, root: Option<&Path>, variable: Environment<'_>) -> Result<(&'static str, Tls), String> {
    let given = |key: &str| all.get(key).map(String::as_str);
    let file = |key, default| given(key).map(PathBuf::from).or_else(|| in_home(default, variable));
    let is_system = root.is_none() && given("sslrootcert") == Some("system");
    let default = if given("requiressl") == Some("1") { "require" } else { "prefer" };
    let mode = given("sslmode").unwrap_or(if is_system { "verify-full" } else { default });
    let roots = match (root, mode) {
        (_, "disable") => return Ok(("disable", Tls::default())),
        (Some(root), _) => Some(root.to_owned()),
        _ if is_system && mode != "verify-full" => return Err("sslrootcert=system needs sslmode=verify-full".into()),
        (None, "verify-ca" | "verify-full") => Some(file("sslrootcert", ".postgresql/root.crt").ok_or_else(|| {
            format!("sslmode={mode} needs root certificates. Set sslrootcert to their file, or to `system`")
        })?),
        (None, _) => given("sslrootcert").map(PathBuf::from),
    };
    let certificate = file("sslcert", ".postgresql/postgresql.crt").filter(|_| given("sslcertmode") != Some("disable"));
    let tls = Tls {
        roots,
        verifies_name: mode == "verify-full" || root.is_some() && mode != "verify-ca",
        sends_name: given("sslsni") != Some("0"),
        identity: certificate.map(|path| (path.clone(), file("sslkey", ".postgresql/postgresql.key").unwrap_or(path))),
        key_password: given("sslpassword").unwrap_or_default().into(),
        versions: ["ssl_min_protocol_version", "ssl_max_protocol_version"].map(|key| given(key).map(String::from)),
    };
    Ok((if ["allow", "prefer"].contains(&mode) { "prefer" } else { "require" }, tls))
}

/// Looks into the password file. The client has one password for all hosts, so theirs must agree.
fn stored_password(all: &Parameters, hosts: &[&str], variable: Environment<'_>) -> Result<Option<String>, String> {
    let Some(path) = all.get("passfile").map(PathBuf::from).or_else(|| in_home(".pgpass", variable)) else {
        return Ok(None);
    };
    let text = files::read_private(&path)?;
    let user = all.get("user").cloned().or_else(|| variable("USER")).unwrap_or_default();
    let ports =
        all.get("port").map_or("", String::as_str).split(',').map(|port| if port.is_empty() { "5432" } else { port });
    let mut found = hosts.iter().zip(ports.cycle()).map(|(host, port)| {
        let find = |host| files::password(&text, [host, port, all.get("dbname").unwrap_or(&user), &user]);
        find(host).or_else(|| host.starts_with('/').then(|| find("localhost"))?)
    });
    Ok(found.next().flatten().filter(|first| found.all(|other| other.as_ref() == Some(first))))
}
