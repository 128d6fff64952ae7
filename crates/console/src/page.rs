//! The pages: one HTML file each, put together from markup, style and script when this crate is compiled.

use std::hash::{BuildHasher, RandomState};

use crate::http::Response;

macro_rules! page {
    ($body:literal, $script:literal) => {
        concat!(
            include_str!("page/head.html"),
            "<style nonce=\"{nonce}\">",
            include_str!("page/style.css"),
            "</style>\n",
            include_str!($body),
            "<script nonce=\"{nonce}\">",
            include_str!("page/live.js"),
            include_str!($script),
            "</script>\n</html>\n"
        )
    };
}

pub(crate) const APPLICATION: &str = page!("page/body.html", "page/script.js");
pub(crate) const CLUSTER: &str = page!("page/cluster.html", "page/cluster.js");

impl Response {
    /// Creates a page with the console's style and content security policy. The browser runs `script` and no other. The script can
    /// fetch from the console only. `style` attributes have no effect.
    ///
    /// Neither argument is escaped, so do not put records into them: let the script fetch the data.
    ///
    /// ```
    /// let page = millpond_console::Response::page("<main></main>", "document.title = 'Results';");
    /// assert!(page.header("content-security-policy").is_some());
    /// ```
    pub fn page(body: &str, script: &str) -> Response {
        let (head, style) = (include_str!("page/head.html"), include_str!("page/style.css"));
        response(&format!(
            "{head}<style nonce=\"{{nonce}}\">{style}</style>\n{body}<script nonce=\"{{nonce}}\">{script}</script>\n</html>\n"
        ))
    }
}

/// Returns a page. Its policy lets the browser run this style and this script, which it knows by a random number, and
/// nothing else: text that finds its way into the page unescaped stays text.
pub(crate) fn response(page: &str) -> Response {
    // The keys of a `RandomState` are random and never leave the process.
    let nonce = format!("{:016x}{:016x}", RandomState::new().hash_one(0), RandomState::new().hash_one(1));
    let policy = format!(
        "default-src 'none'; connect-src 'self'; style-src 'nonce-{nonce}'; script-src 'nonce-{nonce}'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let page = page.replace("{nonce}", &nonce);
    Response::new(200, "text/html; charset=utf-8", page).with_header("Content-Security-Policy", policy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_loads_nothing_from_elsewhere_and_fits_its_policy() {
        let response = response(APPLICATION);
        let page = String::from_utf8(response.body.clone()).unwrap();
        assert!(!page.contains("http://") && !page.contains("https://"), "an address of another server");
        // The policy forbids both, and the browser would drop them silently.
        assert!(!page.contains(" style=\"") && !page.contains(" onclick=\""));
        let policy = response.header("content-security-policy").unwrap();
        let nonce = policy.split("script-src 'nonce-").nth(1).and_then(|rest| rest.split('\'').next()).unwrap();
        assert_eq!(page.matches(&format!("nonce=\"{nonce}\"")).count(), 2);
        assert_ne!(policy, super::response(APPLICATION).header("content-security-policy").unwrap());
    }
}
