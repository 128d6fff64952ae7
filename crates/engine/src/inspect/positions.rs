//! Source positions as text, formatted by the connector that wrote them.

use millpond_connector::inspect::Inspect;
use millpond_connector::source::PartitionPosition;

use super::report::Position;

/// Formats the positions of a source. Its description starts with its kind.
pub(super) fn read(connectors: &[&dyn Inspect], description: &str, positions: &[PartitionPosition]) -> Vec<Position> {
    let kind = description.split(' ').next().unwrap_or_default();
    let text = |position: &PartitionPosition| {
        let explained = connectors.iter().find_map(|connector| connector.position(kind, position));
        explained.unwrap_or_else(|| hex(&position.position))
    };
    let one = |position: &PartitionPosition| Position {
        partition: position.partition.clone(),
        position: text(position),
        bytes: position.position.clone(),
    };
    positions.iter().filter(|position| !position.is_changes_only() && !position.is_answer()).map(one).collect()
}

/// Formats bytes as hexadecimal digits.
pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
