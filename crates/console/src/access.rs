//! Who may read the console. Every request passes these rules first, also those for mounted pages.

use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, SocketAddr};

use crate::http::{Request, Response};

/// Begins the name of the cookie that keeps the token, so that it does not stay in the address bar. All ports of a host share their
/// cookies, so each token has a name of its own.
const COOKIE: &str = "millpond_token";

/// The rules of access: under which names the console answers, and with which token.
///
/// The console only reads, but what it shows is confidential:
///
/// - A web page of a stranger can give its own domain name the address of this machine, and then read whatever answers
///   there (DNS rebinding). Its requests still carry the stranger's name. Therefore the `Host` header must be an IP
///   address, `localhost`, or a name that you have added.
/// - Pages of other origins must not send anything but `GET` and `HEAD`.
/// - If a token is set, every request needs it.
///
/// ```
/// use millpond_console::Access;
///
/// let access = Access::new().host("pond.internal").token("correct horse");
/// ```
#[derive(Clone, Default)]
pub struct Access {
    hosts: Vec<String>,
    token: Option<String>,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").field("hosts", &self.hosts).field("has_token", &self.token.is_some()).finish()
    }
}

impl Access {
    /// Creates the default rules: no token, and no names but `localhost`.
    pub fn new() -> Self {
        Access::default()
    }

    /// Also answers under this name, such as `pond.internal`.
    pub fn host(mut self, name: impl Into<String>) -> Self {
        self.hosts.push(name.into());
        self
    }

    /// Requires a token: as `Authorization: Bearer TOKEN`, or once as `?token=TOKEN`, which sets a cookie.
    ///
    /// White space around it does not count. An empty token admits no request, and a server does not start with it.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into().trim().to_owned());
        self
    }

    /// Returns why a server must not listen on `address`, if so. Other machines need a token.
    pub(crate) fn refuses_address(&self, address: SocketAddr) -> Option<String> {
        if self.token.as_deref() == Some("") {
            return Some(
                "its token is empty. Set console_token or MILLPOND_CONSOLE_TOKEN to a secret, or remove both".into(),
            );
        }
        (self.token.is_none() && !address.ip().is_loopback()).then(|| {
            format!(
                "the console would be open to other machines on {address}. Set a token with console_token, or listen on 127.0.0.1"
            )
        })
    }

    /// Returns the answer to a request that is not allowed, or the redirect that takes a token out of the address.
    pub(crate) fn check(&self, request: &Request) -> Result<(), Response> {
        let host = request.header("host").unwrap_or_default();
        if !self.is_ours(host) {
            let text = format!("this console does not answer under the name `{host}`; see console_host in the docs");
            return Err(Response::text(421, text));
        }
        let foreign = |origin: &str| origin.split_once("://").is_none_or(|(_, name)| name != host);
        // A proxy may have replaced the host.
        let is_own = request.header("sec-fetch-site") == Some("same-origin");
        if !request.only_reads() && !is_own && request.header("origin").is_some_and(foreign) {
            return Err(Response::text(403, "a page of another origin may only read"));
        }
        let Some(token) = &self.token else { return Ok(()) };
        if parameter(request.query(), "token").is_some_and(|given| is_token(given, token)) {
            let name = BuildHasherDefault::<DefaultHasher>::default().hash_one(token) as u32;
            // With `Strict`, a browser that has followed a link on another site would not send it.
            let cookie = format!("{COOKIE}_{name:08x}={}; Path=/; HttpOnly; SameSite=Lax", percent_encoded(token));
            // Relative, because a proxy may serve the console below a prefix.
            let page = request.path().rsplit('/').next().unwrap_or_default();
            let redirect = Response::text(303, "").with_header("Location", format!("./{page}"));
            return Err(redirect.with_header("Set-Cookie", cookie));
        }
        let bearer = request.header("authorization").and_then(|value| value.split_once(' '));
        let bearer = bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, given)| given.trim());
        match bearer.into_iter().chain(cookies(request)).any(|given| is_token(given, token)) {
            true => Ok(()),
            false => Err(Response::text(401, "a token is needed: open the address with ?token=... at its end")
                .with_header("WWW-Authenticate", "Bearer")),
        }
    }

    fn is_ours(&self, host: &str) -> bool {
        let name = without_port(host);
        let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        is_address
            || name.eq_ignore_ascii_case("localhost")
            || self.hosts.iter().any(|ours| ours.eq_ignore_ascii_case(name))
    }
}

/// `[::1]:4040` is `[::1]`, `pond:4040` is `pond`.
fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) && !name.is_empty() => name,
        _ => host,
    }
}

fn parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

fn cookies(request: &Request) -> impl Iterator<Item = &str> {
    let cookies = request.header("cookie").unwrap_or_default().split(';');
    cookies.filter_map(|cookie| Some(cookie.trim().strip_prefix(COOKIE)?.split_once('=')?.1))
}

/// Accepts the token as it is, as a browser encodes it, and as a form does.
fn is_token(given: &str, token: &str) -> bool {
    let forms = [given.into(), percent_decoded(given), percent_decoded(&given.replace('+', " "))];
    !token.is_empty() && forms.iter().any(|form| same(form, token.as_bytes()))
}

fn percent_encoded(text: &str) -> String {
    let encoded = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encoded).collect()
}

fn percent_decoded(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let escape = part.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    bytes
}

/// Compares in a time that does not tell how much of a guess is right.
fn same(given: &[u8], expected: &[u8]) -> bool {
    let differences = given.iter().zip(expected).fold(0, |differences, (a, b)| differences | (a ^ b));
    std::hint::black_box(differences) == 0 && given.len() == expected.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(access: &Access, request: Request) -> u16 {
        access.check(&request).map_or_else(|response| response.status, |()| 200)
    }

    fn get(host: &str) -> Request {
        Request::get("/status").with_header("Host", host)
    }

    #[test]
    fn a_foreign_name_for_this_address_is_refused() {
        let access = Access::new().host("pond.internal");
        for host in ["localhost:4040", "LOCALHOST", "127.0.0.1:4040", "[::1]:4040", "10.0.0.7", "Pond.Internal:80"] {
            assert_eq!(status(&access, get(host)), 200, "{host}");
        }
        for host in ["", "evil.example:4040", "localhost.evil.example", "127.0.0.1.evil.example", "pond.internal.evil"]
        {
            assert_eq!(status(&access, get(host)), 421, "{host}");
        }
        assert_eq!(status(&access, Request::get("/status")), 421);
    }

    #[test]
    fn pages_of_other_origins_only_read() {
        let post =
            |origin: &str| Request { method: "POST".into(), ..get("localhost:4040").with_header("Origin", origin) };
        assert_eq!(status(&Access::new(), post("http://localhost:4040")), 200);
        assert_eq!(status(&Access::new(), post("http://localhost:8080")), 403);
        assert_eq!(status(&Access::new(), post("https://evil.example")), 403);
        assert_eq!(status(&Access::new(), post("null")), 403);
    }

    #[test]
    fn a_token_is_needed_once_and_kept_in_a_cookie() {
        let access = Access::new().token("secret");
        assert_eq!(status(&access, get("localhost")), 401);
        assert_eq!(status(&access, get("localhost").with_header("Authorization", "Bearer secre")), 401);
        assert_eq!(status(&access, get("localhost").with_header("Authorization", "Bearer secret")), 200);

        let asked = Request::get("/?token=secret").with_header("Host", "localhost");
        let redirect = access.check(&asked).unwrap_err();
        assert_eq!((redirect.status, redirect.header("location")), (303, Some("./")));
        let cookie = redirect.header("set-cookie").unwrap();
        assert!(cookie.ends_with("; HttpOnly; SameSite=Lax"), "{cookie}");
        let kept = cookie.split(';').next().unwrap();
        assert_eq!(status(&access, get("localhost").with_header("Cookie", format!("a=b; {kept}"))), 200);
    }

    #[test]
    fn an_empty_token_opens_nothing() {
        for access in ["", " \n"].map(|token| Access::new().token(token)) {
            assert_eq!(status(&access, Request::get("/?token=").with_header("Host", "localhost")), 401);
            assert_eq!(status(&access, get("localhost").with_header("Cookie", "millpond_token=")), 401);
            assert_eq!(status(&access, get("localhost").with_header("Authorization", "Bearer ")), 401);
            assert!(access.refuses_address("0.0.0.0:4040".parse().unwrap()).is_some_and(|why| why.contains("empty")));
        }
    }

    #[test]
    fn a_token_is_trimmed_decoded_and_never_printed() {
        for (token, in_address) in [
            ("sesame\r\n", "sesame"),
            ("correct horse", "correct%20horse"),
            ("correct horse", "correct+horse"),
            ("a+b/c=", "a%2Bb%2fc%3D"),
            ("a+b/c=", "a+b/c="),
            ("50%41", "50%41"),
            ("ü;1%", "%C3%BC;1%"),
        ] {
            let access = Access::new().token(token);
            let asked = Request::get(format!("/?token={in_address}")).with_header("Host", "localhost");
            let redirect = access.check(&asked).unwrap_err();
            let cookie = redirect.header("set-cookie").expect(in_address).split(';').next().unwrap();
            assert_eq!(status(&access, get("localhost").with_header("Cookie", cookie)), 200, "{token}");
            assert_eq!(status(&access, get("localhost").with_header("Authorization", format!("bearer {token}"))), 200);
            assert!(!format!("{access:?}").contains(token.trim()));
        }
    }

    #[test]
    fn other_machines_need_a_token() {
        let everywhere: SocketAddr = "0.0.0.0:4040".parse().unwrap();
        assert!(Access::new().refuses_address(everywhere).is_some_and(|why| why.contains("console_token")));
        assert_eq!(Access::new().token("secret").refuses_address(everywhere), None);
        assert_eq!(Access::new().refuses_address("[::1]:4040".parse().unwrap()), None);
    }
}
