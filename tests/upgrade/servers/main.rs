//! Continues what earlier releases stored together with a server.
