//! A page in the console that draws the results of a service. `page.js` has the drawing functions.

use std::collections::VecDeque;

use millpond::console::Response;
use millpond::{DStream, Result, Running};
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

/// Keeps the newest `count` records of a stream as the state `name`, so that a page has them at once after a restart.
pub(crate) fn keep_newest(records: DStream<'_, Value>, name: &str, count: usize) {
    // As text, because the state's codec cannot read a `Value` back.
    let texts = records.map(|record| ((), record.to_string()));
    let kept = texts.fold_state(name, VecDeque::new(), move |mut kept, text| {
        kept.push_back(text);
        kept.drain(..kept.len().saturating_sub(count));
        kept
    });
    // Only streams with an output are computed.
    kept.served().for_each_rdd(|kept, _| Ok(kept.count().map(drop)?));
}

/// Returns the records of [`keep_newest`] as an array, oldest first.
pub(crate) fn newest(running: &Running, name: &str) -> Result<Value> {
    let texts = running.state::<(), VecDeque<String>>(name)?.get(&())?.unwrap_or_default();
    Ok(texts.iter().map(|text| text.parse().unwrap_or(Value::Null)).collect())
}
