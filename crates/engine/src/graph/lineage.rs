//! What lies between the shuffles of a program, and how each of them must therefore deliver its records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::key_types::KeyType;
use super::step_names::Position;

/// What the batches of a stream are made of. Later variants depend more on their bounds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Content {
    /// Records, which could as well be in another batch.
    #[default]
    Records,
    /// One result for each key and batch.
    Results,
    /// The slides of a window by arrival.
    Slides,
}

/// What a table can learn from the records of a stream, with the operator that has made them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Results {
    #[default]
    Unknown,
    /// Each replaces the last one of its key.
    Replacing(Arc<str>),
    /// The same, but a step may have left some out.
    Filtered(Arc<str>),
    /// No result says that a key has left the window.
    OfWindow(Arc<str>),
}

/// How the records of a stream have come to a task. Shuffles are numbered in the order of the program.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lineage {
    pub(crate) content: Content,
    /// The numbers of the sources that have read the records, and the most shuffles since then.
    pub(crate) sources: BTreeSet<usize>,
    pub(crate) hops: usize,
    /// A hash of the kinds of the steps since the sources or the nearest shuffles.
    pub(crate) steps: u64,
    /// The program has accepted that each task has only its own records.
    pub(crate) is_per_task: bool,
    /// A source of which every task has the same records, unless the program has accepted that.
    pub(crate) repeats: Option<Arc<str>>,
    /// The last shuffle on each way.
    pub(crate) nearest: BTreeSet<usize>,
    /// The keys by which that shuffle has sent its pairs.
    pub(crate) keys: Option<Arc<KeyType>>,
    /// All records come from these shuffles, through operators without state. So the stream can be computed in rounds.
    pub(crate) is_divisible: bool,
    pub(crate) results: Results,
    pub(crate) position: Position,
    /// The shuffles on each way from a source, or from an operator that repeats its results in later batches.
    ways: BTreeMap<Arc<str>, BTreeSet<Vec<usize>>>,
}

/// Maximum number of ways from one origin that are compared. Each union can double them.
const WAYS_LIMIT: usize = 64;

impl Lineage {
    pub(crate) fn begins_at(&mut self, origin: &Arc<str>) {
        self.ways = [(origin.clone(), [Vec::new()].into())].into();
    }

    pub(crate) fn has(&mut self, content: Content) {
        self.content = self.content.max(content);
    }

    /// Returns the lineage of two streams together.
    pub(crate) fn and(mut self, other: Lineage) -> Lineage {
        self.has(other.content);
        self.position.join(other.position);
        self.nearest.extend(other.nearest);
        self.sources.extend(other.sources);
        self.results = self.results.max(other.results);
        self.repeats = self.repeats.or(other.repeats);
        self.hops = self.hops.max(other.hops);
        self.steps = self.steps.wrapping_add(other.steps);
        self.is_per_task &= other.is_per_task;
        self.is_divisible &= other.is_divisible;
        other.ways.into_iter().for_each(|(origin, ways)| self.ways.entry(origin).or_default().extend(ways));
        self
    }

    pub(crate) fn through(&self, shuffle: usize) -> Lineage {
        let mut ways = self.ways.clone();
        for ways in ways.values_mut() {
            *ways = ways.iter().take(WAYS_LIMIT).map(|way| [&way[..], &[shuffle]].concat()).collect();
        }
        let (sources, hops) = (self.sources.clone(), self.hops + 1);
        Lineage { content: self.content, sources, hops, nearest: [shuffle].into(), ways, ..Lineage::default() }
    }

    /// Returns an origin whose batches reach the two streams at different times. They arrive together only if the same task sends
    /// both in the same batch, so the ways may differ only in their last shuffle.
    pub(crate) fn parts_from(&self, other: &Lineage) -> Option<Arc<str>> {
        let meet = |one: &[usize], other: &[usize]| {
            one.split_last().map(|(_, before)| before) == other.split_last().map(|(_, before)| before)
        };
        self.ways.iter().find_map(|(origin, ways)| {
            let others = other.ways.get(origin)?;
            (!ways.iter().any(|way| others.iter().any(|other| meet(way, other)))).then(|| origin.clone())
        })
    }

    /// Returns whether one more shuffle would let this stream arrive together with the other.
    pub(crate) fn is_one_short_of(&self, other: &Lineage) -> bool {
        self.through(usize::MAX).parts_from(other).is_none()
    }
}

struct Link {
    /// That of the stream which is sent.
    before: Lineage,
    readers: u32,
    /// Shuffles have the same class if their records meet in an operator.
    class: usize,
    has_rounds: bool,
    waits: bool,
}

/// The shuffles of a program.
#[derive(Default)]
pub(crate) struct Links(Vec<Link>);

impl Links {
    /// Adds a shuffle to the first `readers` tasks, and returns its number.
    pub(crate) fn add(&mut self, before: Lineage, readers: u32) -> usize {
        let class = self.0.len();
        self.0.push(Link { before, readers, class, has_rounds: false, waits: false });
        class
    }

    /// Notes that the shuffles of a stream meet in it. If one of them waits, all do.
    pub(crate) fn meet(&mut self, stream: &Lineage) {
        let classes: Vec<usize> = stream.nearest.iter().map(|shuffle| self.0[*shuffle].class).collect();
        self.0.iter_mut().filter(|link| classes.contains(&link.class)).for_each(|link| link.class = classes[0]);
    }

    /// Notes that an operator looks at whole batches of a stream.
    pub(crate) fn need_batches(&mut self, stream: &Lineage) {
        let has_results = |shuffle: &usize| self.0[*shuffle].before.content > Content::Records;
        if !stream.is_divisible || !stream.nearest.iter().any(has_results) {
            return;
        }
        for &shuffle in &stream.nearest {
            if !std::mem::replace(&mut self.0[shuffle].has_rounds, true) {
                self.wait(shuffle);
                self.need_batches(&self.0[shuffle].before.clone());
            }
        }
    }

    /// The input of a window waits too. Otherwise the slides that a task has missed would have the keys of all other tasks only.
    fn wait(&mut self, shuffle: usize) {
        let link = &mut self.0[shuffle];
        if !std::mem::replace(&mut link.waits, true) && link.before.content == Content::Slides {
            link.before.nearest.clone().into_iter().for_each(|earlier| self.wait(earlier));
        }
    }

    /// Returns the lineage of the stream that a shuffle sends.
    pub(crate) fn before(&self, shuffle: usize) -> &Lineage {
        &self.0[shuffle].before
    }

    /// Returns the shuffles on the ways from a source to a stream.
    pub(crate) fn between(&self, source: usize, stream: &Lineage) -> BTreeSet<usize> {
        let mut found = stream.nearest.clone();
        for (shuffle, link) in self.0.iter().enumerate().rev() {
            if found.remove(&shuffle) && link.before.sources.contains(&source) {
                found.extend(link.before.nearest.iter().chain([&shuffle]));
            }
        }
        found
    }

    pub(crate) fn readers(&self, shuffle: usize) -> u32 {
        self.0[shuffle].readers
    }

    pub(crate) fn has_rounds(&self, shuffle: usize) -> bool {
        self.0[shuffle].has_rounds
    }

    /// Returns whether the readers of a shuffle must deliver a batch at the same time, because it feeds a window with rounds.
    pub(crate) fn is_simultaneous(&self, shuffle: usize) -> bool {
        self.group(shuffle).is_some() && !self.has_rounds(shuffle) && self.readers(shuffle) > 1
    }

    /// Returns whether a stream is computed once for each round.
    pub(crate) fn is_in_rounds(&self, stream: &Lineage) -> bool {
        let depths = || stream.nearest.iter().map(|shuffle| self.depth(*shuffle)).collect::<BTreeSet<_>>();
        stream.is_divisible && stream.nearest.iter().all(|shuffle| self.has_rounds(*shuffle)) && depths().len() == 1
    }

    /// Returns the stream whose rounds a shuffle passes on.
    pub(crate) fn passes_on(&self, shuffle: usize) -> Option<&Lineage> {
        Some(&self.0[shuffle].before).filter(|before| self.has_rounds(shuffle) && self.is_in_rounds(before))
    }

    /// Returns through how many shuffles the rounds of this one have come.
    fn depth(&self, shuffle: usize) -> usize {
        self.passes_on(shuffle).and_then(|before| before.nearest.first()).map_or(0, |earlier| self.depth(*earlier) + 1)
    }

    /// Shuffles of the same group deliver together. Those of the group `None` wait for no task.
    pub(crate) fn group(&self, shuffle: usize) -> Option<usize> {
        let class = self.0[shuffle].class;
        self.0.iter().any(|link| link.class == class && link.waits).then(|| self.depth(shuffle))
    }

    /// Returns how many of the tasks write to a shuffle.
    pub(crate) fn writers(&self, shuffle: usize, tasks: u32) -> u32 {
        let earlier = self.passes_on(shuffle).into_iter().flat_map(|before| &before.nearest);
        earlier.map(|earlier| self.readers(*earlier)).max().unwrap_or(tasks)
    }
}
