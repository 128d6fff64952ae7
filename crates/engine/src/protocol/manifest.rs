//! The engine's section of a checkpoint's manifest. See "The engine's section" in crates/engine/FORMAT.md.

use std::collections::BTreeMap;

use super::legacy;
use crate::graph::fingerprint::Fingerprint;
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::Result;
use millpond_connector::log::{BatchPlan, read_position, write_position};
use millpond_connector::source::{BlockId, PartitionPosition};
use millpond_connector::time::BatchTime;

const VERSION: u32 = 4;
/// The [parser](Manifest::parser) of a new directory.
pub(crate) const PARSER: u8 = 4;
/// Number of runs to keep. At most this many consecutive starts may die before their first commit.
pub(crate) const MAX_RUNS: usize = 1000;

/// Everything that a restart needs in addition to the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) application: String,
    /// Random id of the directory, assigned when it was created.
    pub(crate) deployment: [u8; 16],
    /// S: the batch after which the state was saved.
    pub(crate) batch: BatchTime,
    pub(crate) zero: BatchTime,
    pub(crate) interval_ms: u64,
    pub(crate) fingerprint: Fingerprint,
    /// The hash over all plans up to S.
    pub(crate) plans: u64,
    /// Oldest position in the log that a recovery from this checkpoint needs.
    pub(crate) log: BlockId,
    /// The runs of this directory so far, oldest first.
    pub(crate) runs: Vec<[u8; 16]>,
    pub(crate) sinks: Vec<SinkState>,
    /// Positions of all sources after S, including sources that the program no longer has.
    pub(crate) sources: Vec<SourceState>,
    /// Values of all accumulators after S, by name, including those that the program no longer has.
    pub(crate) accumulators: BTreeMap<String, i64>,
    /// The routes of a cluster task, as JSON.
    pub(crate) routes: Option<Vec<u8>>,
    pub(crate) additions: Option<Additions>,
    /// The number of the parser with which Python makes values of JSON. It stays, because keys in state and sinks are made of these.
    /// `None` in the checkpoint of an earlier release, until the directory is opened.
    pub(crate) parser: Option<u8>,
    /// Sinks may have rows in the forms of an earlier release. `None` like `parser`.
    pub(crate) has_older_rows: Option<bool>,
    /// What was removed before this time has left all files. `None` until `erase_within` has brought that about once.
    pub(crate) erased: Option<BatchTime>,
}

/// The parts that a program has added while committed batches had to be replayed. That replay can fail, so they count only once a
/// later batch is committed. Until then, the former program can come back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Additions {
    pub(crate) names: Vec<String>,
    /// The last batch of the replay.
    pub(crate) replayed: BatchTime,
}

/// Stored information about a sink.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SinkState {
    pub(crate) name: String,
    /// The newest batch up to S with output for it. Its cursor is not older.
    pub(crate) written: BatchTime,
    /// Its first cursor is committed. From then on, a missing cursor is an error.
    pub(crate) introduced: bool,
    /// The program currently lacks this sink. If it returns, its cursor may be old.
    pub(crate) absent: bool,
    /// Data in the sink's own format.
    pub(crate) remembered: Vec<u8>,
}

/// Stored information about a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SourceState {
    pub(crate) name: String,
    /// `None` before its first plan.
    pub(crate) positions: Option<Vec<PartitionPosition>>,
}

impl Manifest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        out.u32(VERSION);
        out.text(&self.application);
        out.fixed(&self.deployment);
        out.u64(self.batch.as_ms());
        out.u64(self.zero.as_ms());
        out.u64(self.interval_ms);
        out.list(&self.fingerprint.0.iter().collect::<Vec<_>>(), |out, (name, what)| {
            out.text(name);
            out.text(what);
        });
        out.u64(self.plans);
        out.fixed(&self.log.0);
        let forgotten = self.runs.len().saturating_sub(MAX_RUNS);
        out.list(&self.runs[forgotten..], |out, run| out.fixed(run));
        out.list(&self.sinks, |out, sink| {
            out.text(&sink.name);
            out.u64(sink.written.as_ms());
            out.u8(u8::from(sink.introduced) | u8::from(sink.absent) << 1);
            out.bytes(&sink.remembered);
        });
        out.list(&self.sources, |out, source| {
            out.text(&source.name);
            out.u8(u8::from(source.positions.is_some()));
            out.list(source.positions.as_deref().unwrap_or_default(), write_position);
        });
        out.list(&self.accumulators.iter().collect::<Vec<_>>(), |out, (name, value)| {
            out.text(name);
            out.u64(**value as u64);
        });
        out.list(self.routes.as_slice(), |out, routes| out.bytes(routes));
        out.list(self.additions.as_slice(), |out, additions| {
            out.list(&additions.names, |out, name| out.text(name));
            out.u64(additions.replayed.as_ms());
        });
        out.list(self.parser.as_slice(), |out, parser| out.u8(*parser));
        out.list(self.has_older_rows.as_slice(), |out, has| out.u8(u8::from(*has)));
        out.list(self.erased.as_slice(), |out, erased| out.u64(erased.as_ms()));
        out.into_bytes()
    }

    /// Decodes the output of [`encode`](Manifest::encode).
    pub(crate) fn decode(bytes: &[u8]) -> Result<Manifest> {
        let mut bytes = Reader::new("the engine's section of a manifest", bytes);
        let version = bytes.u32()?;
        if !(1..=VERSION).contains(&version) {
            return Err(bytes.unknown("version", version));
        }
        let manifest = Manifest {
            application: bytes.text()?,
            deployment: bytes.fixed()?,
            batch: BatchTime::from_ms(bytes.u64()?),
            zero: BatchTime::from_ms(bytes.u64()?),
            interval_ms: bytes.u64()?,
            fingerprint: Fingerprint(bytes.list(|bytes| Ok((bytes.text()?, bytes.text()?)))?.into_iter().collect()),
            plans: bytes.u64()?,
            log: BlockId(bytes.fixed()?),
            runs: bytes.list(Reader::fixed)?,
            sinks: bytes.list(|bytes| {
                let (name, written, flags) = (bytes.text()?, BatchTime::from_ms(bytes.u64()?), bytes.u8()?);
                // Flag 4 was about digests.
                if flags > if version < VERSION { 7 } else { 3 } {
                    return Err(bytes.unknown("sink flags", flags));
                }
                let remembered = bytes.bytes()?.to_vec();
                let [introduced, absent] = [1, 2].map(|flag| flags & flag != 0);
                Ok(SinkState { name, written, introduced, absent, remembered })
            })?,
            sources: bytes.list(|bytes| {
                let name = bytes.text()?;
                let has_positions = bytes.u8()? != 0;
                let positions = bytes.list(read_position)?;
                Ok(SourceState { name, positions: has_positions.then_some(positions) })
            })?,
            accumulators: BTreeMap::new(),
            routes: None,
            additions: None,
            parser: None,
            has_older_rows: None,
            erased: None,
        };
        let manifest = match version {
            VERSION => Manifest {
                accumulators: Manifest::read_accumulators(&mut bytes)?,
                routes: bytes.optional(|bytes| Ok(bytes.bytes()?.to_vec()))?,
                additions: bytes.optional(|bytes| {
                    Ok(Additions { names: bytes.list(Reader::text)?, replayed: BatchTime::from_ms(bytes.u64()?) })
                })?,
                parser: bytes.optional(Reader::u8)?,
                has_older_rows: bytes.optional(Reader::u8)?.map(|has| has != 0),
                erased: bytes.optional(Reader::u64)?.map(BatchTime::from_ms),
                ..manifest
            },
            _ => legacy::manifest::complete(manifest, version, &mut bytes)?,
        };
        if let Some(parser) = manifest.parser.filter(|parser| !(1..=PARSER).contains(parser)) {
            return Err(bytes.unknown("parser", parser));
        }
        bytes.end()?;
        Ok(manifest)
    }

    pub(crate) fn read_accumulators(bytes: &mut Reader<'_>) -> Result<BTreeMap<String, i64>> {
        Ok(bytes.list(|bytes| Ok((bytes.text()?, bytes.u64()? as i64)))?.into_iter().collect())
    }

    /// Takes the additions that do not count yet out of the fingerprint, and returns their names.
    pub(crate) fn undo_additions(&mut self, committed: BatchTime) -> Vec<String> {
        let open = self.additions.as_ref().filter(|additions| committed <= additions.replayed);
        let names = open.map(|additions| additions.names.clone()).unwrap_or_default();
        self.fingerprint.0.retain(|name, _| !names.contains(name));
        names
    }

    /// Returns the positions of a source, if it has any.
    pub(crate) fn positions_of(&self, name: &str) -> Option<&Vec<PartitionPosition>> {
        self.sources.iter().find(|source| source.name == name)?.positions.as_ref()
    }

    /// Returns all positions of a source after the plans that follow this checkpoint.
    pub(crate) fn positions_after<'a>(
        &'a self,
        name: &str,
        plans: impl Iterator<Item = &'a BatchPlan>,
    ) -> Option<Vec<PartitionPosition>> {
        let planned = plans.flat_map(|plan| &plan.sources).filter(|planned| planned.source == name);
        let all = self.positions_of(name).into_iter().chain(planned.map(|planned| &planned.plan.positions));
        PartitionPosition::after(all.map(Vec::as_slice))
    }

    pub(crate) fn sink(&self, name: &str) -> Option<&SinkState> {
        self.sinks.iter().find(|sink| sink.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest() -> Manifest {
        Manifest {
            application: "app".into(),
            deployment: [1; 16],
            batch: BatchTime::from_ms(3000),
            zero: BatchTime::from_ms(1000),
            interval_ms: 500,
            fingerprint: Fingerprint([("a".into(), "kafka source".into())].into()),
            plans: 7,
            log: BlockId([9; 16]),
            runs: vec![[4; 16], [5; 16]],
            sinks: vec![SinkState {
                name: "out".into(),
                written: BatchTime::from_ms(3000),
                introduced: true,
                absent: false,
                remembered: vec![1, 2],
            }],
            sources: vec![
                SourceState {
                    name: "a".into(),
                    positions: Some(vec![PartitionPosition { partition: "t/0".into(), position: vec![1] }]),
                },
                SourceState { name: "b".into(), positions: None },
            ],
            accumulators: [("blank".into(), -3)].into(),
            routes: Some(b"{}".into()),
            additions: Some(Additions { names: vec!["a".into(), "out".into()], replayed: BatchTime::from_ms(4000) }),
            parser: Some(2),
            has_older_rows: Some(true),
            erased: Some(BatchTime::from_ms(2000)),
        }
    }

    #[test]
    fn a_manifest_comes_back_as_written() {
        assert_eq!(Manifest::decode(&manifest().encode()).ok(), Some(manifest()));
    }

    fn without_new_fields() -> Manifest {
        Manifest { routes: None, additions: None, parser: None, has_older_rows: None, erased: None, ..manifest() }
    }

    /// Decodes a manifest as another version, which lacks this many empty lists at its end.
    fn as_version(manifest: &Manifest, version: u8, lists: usize) -> Manifest {
        let mut bytes = manifest.encode();
        bytes[0] = version;
        Manifest::decode(&bytes[..bytes.len() - 4 * lists]).unwrap()
    }

    #[test]
    fn a_manifest_of_version_1_has_no_accumulators() {
        let wanted = Manifest { accumulators: BTreeMap::new(), ..without_new_fields() };
        assert_eq!(as_version(&wanted, 1, 6), wanted);
    }

    #[test]
    fn the_false_entries_of_version_3_become_fields() {
        let mut stored = without_new_fields();
        for (name, remembered) in [
            (
                "program/additions",
                "a
out",
            ),
            ("cluster/routes", "{}"),
        ] {
            let (name, remembered) = (name.into(), remembered.into());
            stored.sinks.push(SinkState {
                name,
                written: BatchTime::from_ms(4000),
                remembered,
                ..stored.sinks[0].clone()
            });
        }
        stored.accumulators.insert(String::new(), -2);
        assert_eq!(as_version(&stored, 3, 5), Manifest { has_older_rows: None, erased: None, ..manifest() });
    }

    #[test]
    fn cut_and_newer_manifests_are_errors() {
        let bytes = manifest().encode();
        for length in 0..bytes.len() {
            assert!(Manifest::decode(&bytes[..length]).is_err(), "{length} bytes");
        }
        let mut newer = bytes;
        newer[0] = 5;
        let message = Manifest::decode(&newer).expect_err("newer").to_string();
        assert!(message.contains("newer Millpond"), "{message}");
    }
}
