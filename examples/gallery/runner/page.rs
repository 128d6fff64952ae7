//! A page in the console that draws the results of a service. `page.js` has the drawing functions.

use millpond::console::Response;
use millpond::{Result, Running};
use serde_json::Value;

/// What a service contributes to its page.
#[derive(Clone, Copy)]
pub struct Page {
    /// The heading, and the text of the link in the console.
    pub title: &'static str,
    /// JavaScript that defines `draw(data)`, which returns the cards of the page.
    pub script: &'static str,
    /// Reads the argument of `draw` from the state. An open page calls it once per second.
    pub data: fn(&Running) -> Result<Value>,
}

impl Page {
    /// Returns the HTML page.
    pub fn response(&self) -> Response {
        let body = format!(
            r#"<header><div class="top"><h1>{}</h1><nav><a href="./">Pipeline</a></nav><span class="space"></span>
            <span class="bad" id="problem" role="status"></span><button id="pause" aria-pressed="false">Pause</button></div>
            </header><main></main>"#,
            self.title
        );
        Response::page(&body, &[include_str!("page.js"), self.script, "refresh();"].join("\n"))
    }
}
