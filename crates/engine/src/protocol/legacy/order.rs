//! The order `accept`, which let a replay differ from what was committed.

use serde_json::{Value, json};

/// Turns such an order into a closed one.
pub(crate) fn translate(given: &mut Value) {
    if given["order"].get("accept").is_some() {
        given["order"] = json!({"cancel": {"id": given["id"]}});
        given["outcome"] = "Not needed: `accept` has no effect any more".into();
    }
}

#[cfg(test)]
mod tests {
    use crate::protocol::admin::GivenOrder;

    #[test]
    fn a_stored_order_to_accept_is_closed() {
        let stored =
            br#"{"version":3,"id":"7-a","given_ms":7,"task":null,"order":{"accept":{"batch":5}},"outcome":null}"#;
        assert!(GivenOrder::decode(stored).unwrap().outcome.unwrap().starts_with("Not needed"));
    }
}
