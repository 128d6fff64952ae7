//! Continues what earlier releases stored without a server: operators, checkpoints and local connectors.
