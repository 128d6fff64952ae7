//! The steps of a pipeline as the console shows them, with what has passed through each.

use std::sync::Arc;

use millpond_connector::guard::Place;
use millpond_connector::incidents::{Counted, Incident};
use millpond_console::{Dropped, Role, Stage};

use crate::graph::part_info::PartInfo;
use crate::graph::parts::GraphParts;
use crate::graph::step_names::Function;
use crate::observe::metrics::Metrics;
use crate::operators::calls::failures::DEAD_LETTERS;
use crate::operators::windows::WINDOW;

/// Returns the named parts and the functions between them, in the order of the program.
pub(super) fn stages(parts: &GraphParts) -> Vec<Stage> {
    let diagram = &parts.step_names.diagram;
    let names = |names: &[Arc<str>]| names.iter().map(|name| name.to_string()).collect();
    let of_function = |Function { name, kind, .. }: &Function| Stage {
        name: name.to_string(),
        kind: kind.clone(),
        upstream: names(&diagram.inputs[name]),
        ..Stage::default()
    };
    let of_part = |part: &PartInfo| {
        let writer =
            parts.named.iter().find(|sink| sink.is_sink() && sink.name.strip_suffix(".out") == Some(&part.name));
        let sink = parts.all_sinks().find(|sink| sink.name == part.name);
        let written = sink.and_then(|entry| entry.sink.ask(Place::SinkDescribe, |sink| sink.describe()).ok());
        let inputs = diagram.inputs.get(&part.name).filter(|inputs| !inputs.is_empty()).unwrap_or(&part.upstream);
        let (role, upstream) = match writer {
            Some(writer) => (Role::Operator, vec![writer.name.to_string()]),
            None if part.is_source() => (Role::Source, Vec::new()),
            None => (if part.is_sink() { Role::Sink } else { Role::Operator }, names(inputs)),
        };
        let place = written.or_else(|| diagram.places.get(&part.name).cloned()).unwrap_or_default();
        Stage { name: part.name.to_string(), kind: part.kind.clone(), role, upstream, place, ..Stage::default() }
    };
    let functions = diagram.functions.iter().map(|function| ((function.place, 0), of_function(function)));
    let mut all =
        Vec::from_iter(functions.chain(parts.named.iter().enumerate().map(|(at, part)| ((at, 1), of_part(part)))));
    all.sort_by_key(|(place, _)| *place);
    all.into_iter().map(|(_, stage)| stage).collect()
}

/// Adds the totals since the start. Where a step does not count its records, those of its neighbours may tell.
pub(super) fn with_totals(stages: &[Stage], metrics: &Metrics) -> Vec<Stage> {
    let counted = |stage: &Stage| {
        let (read, received) = metrics.records(&stage.name);
        // These windows count their records after those of a key are combined.
        Stage { records_in: received.filter(|_| !stage.kind.starts_with(WINDOW)), records_out: read, ..stage.clone() }
    };
    let mut stages = Vec::from_iter(stages.iter().map(counted));
    for at in 0..stages.len() {
        let Stage { name, upstream, records_in, records_out, role, .. } = &stages[at];
        let readers = stages.iter().filter(|reader| matches!(&reader.upstream[..], [only] if only == name));
        let passed = readers.filter_map(|reader| reader.records_in).max();
        // A step with several readers may give each something else, such as its late records.
        let passed_by = |name: &String| {
            let is_shared = stages.iter().filter(|reader| reader.upstream.contains(name)).count() > 1;
            stages.iter().find(|before| before.name == *name && !is_shared)?.records_out
        };
        let (results, from_before) =
            (metrics.results(name), upstream.iter().map(passed_by).reduce(|a, b| Some(a? + b?)));
        // A function of one stream has counted its records, if it has got any.
        let records_in = records_in.or(from_before.flatten()).or(results.filter(|n| *n == 0 && upstream.len() == 1));
        let is_unused = *role == Role::Operator && records_in == Some(0);
        let records_out = records_out.or(passed).or(results).or(is_unused.then_some(0));
        (stages[at].records_in, stages[at].records_out) = (records_in, records_out);
    }
    stages
}

pub(super) fn drops(metrics: &Metrics, incidents: &[Counted]) -> Vec<Dropped> {
    let of_operators = incidents.iter().filter_map(|Counted { kind, place, count, .. }| match kind {
        Incident::LateRecords => Some((place.clone(), "late", *count)),
        Incident::UnmatchedRecords => Some((place.clone(), "without a partner", *count)),
        _ => None,
    });
    let all = metrics.left_out().into_iter().chain(of_operators);
    all.map(|(stage, reason, records)| Dropped { stage, reason: reason.into(), records }).collect()
}

/// Returns the sinks that get dead letters.
pub(super) fn destinations(stages: &[Stage]) -> Vec<String> {
    let (mut reached, mut sinks) = (vec![DEAD_LETTERS], Vec::new());
    for stage in stages {
        if stage.upstream.iter().any(|name| reached.contains(&&**name)) {
            reached.push(&stage.name);
            sinks.extend((stage.role == Role::Sink).then(|| stage.name.clone()));
        }
    }
    sinks
}
