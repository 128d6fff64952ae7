//! Reads exactly the planned bytes, from whichever file has them by now.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

use super::marked::{self, Marker};
use super::place::Place;
use super::plan::{Part, Piece};
use super::report::{Losses, lost};
use super::rotation;
use super::text::{Open, Parked, Text, in_memory, unreadable};
use crate::formats::{self, Compression, DecodePiece, Format};
use millpond_connector::error::Result;
use millpond_connector::source::{Chunks, MalformedRecord, OnMalformed, SourceOutput, SourcePartition, parsed_later};

/// Number of recently changed files in which a text is sought if neither inode nor name leads to it.
const NEWEST_TRIED: usize = 100;
/// Maximum number of listings for the missed files of one batch.
const LISTINGS_LIMIT: usize = 8;

/// What the partitions of a batch share.
pub(super) struct Reading {
    pub(super) place: Place,
    pub(super) format: Format,
    pub(super) on_malformed: OnMalformed,
    /// Receives reports of lost files, if the program accepts losses.
    pub(super) losses: Option<Losses>,
    pub(super) parked: Parked,
    /// A malformed record or a wrong header has failed a partition.
    pub(super) has_refused: Arc<AtomicBool>,
}

impl Reading {
    pub(super) fn partitions<T: Send + 'static>(
        self,
        partitions: Vec<Vec<Part>>,
        decoder: &Arc<dyn DecodePiece<T>>,
        marker: Option<Marker<T>>,
    ) -> Vec<Arc<dyn SourcePartition<T>>> {
        let mut all = Vec::new();
        for files in self.divide(partitions) {
            all.push(marked::wrap(Arc::new(FilePartition { files, decoder: decoder.clone() }), marker));
        }
        all
    }

    fn divide(self, partitions: Vec<Vec<Part>>) -> Vec<Files> {
        let (reading, index) = (Arc::new(self), Arc::<Mutex<Index>>::default());
        partitions.into_iter().map(|parts| Files { reading: reading.clone(), index: index.clone(), parts }).collect()
    }
}

struct FilePartition<T> {
    files: Files,
    decoder: Arc<dyn DecodePiece<T>>,
}

/// The planned text of a partition.
struct Files {
    reading: Arc<Reading>,
    /// Made when the first file is missed.
    index: Arc<Mutex<Index>>,
    parts: Vec<Part>,
}

/// What a partition passes to its decoder.
enum Found<'a> {
    Piece(formats::Piece<'a>),
    Damage(MalformedRecord),
}

type Out<'a> = &'a mut dyn FnMut(Found<'_>) -> Result<()>;

impl<T: Send> SourcePartition<T> for FilePartition<T> {
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()> {
        let mut chunks = Chunks::new(out, self.files.reading.on_malformed);
        let read = self.files.read_all(&mut |found| match found {
            Found::Piece(piece) => self.decoder.decode_piece(piece, &mut chunks),
            Found::Damage(record) => chunks.reject(|| record),
        });
        read.and_then(|()| chunks.finish().map(drop)).inspect_err(|_| {
            self.files.reading.has_refused.fetch_or(parsed_later::has_malformed(), Ordering::Relaxed);
        })
    }

    fn records(&self) -> u64 {
        self.files.records()
    }
}

impl Files {
    fn records(&self) -> u64 {
        self.parts.iter().map(Part::records).sum()
    }

    fn read_all(&self, out: Out<'_>) -> Result<()> {
        self.parts.iter().try_for_each(|part| self.read(part, out))
    }

    fn read(&self, part: &Part, out: Out<'_>) -> Result<()> {
        let Reading { place, format, losses, parked, .. } = &*self.reading;
        let path = place.full(&part.path);
        if let Some(damage) = &part.damage {
            let reason = format!("the file is damaged or cannot be decompressed: {damage}");
            let (origin, value) = (format!("{}, byte 0", path.display()), Some(Vec::new()));
            return out(Found::Damage(MalformedRecord { origin, reason, key: None, value, headers: Vec::new() }));
        }
        let mut pieces = &part.pieces[..];
        let Some(from) = pieces.first().map(|piece| piece.from.offset) else { return Ok(()) };
        let stored = |path: &Path, range| Ok(place.store.open(path, range)?.map(|file| file as Box<dyn Read + Send>));
        let open: Open<'_> = &|range| match &part.content {
            Some(content) => Ok(Some(in_memory(content, if part.is_compressed { 0 } else { from }, range))),
            None => stored(&part.path, range),
        };
        let key = (&part.path, part.identity, part.size);
        let text = match part.is_compressed.then(|| parked.resume(key, from)) {
            Some(None) => Text::any(open, &path, format, from, part.size)?,
            Some(resumed) => resumed,
            None => Text::plain(open, from..from + part.len())?,
        };
        let what = if text.is_some() { "has changed" } else { "has gone" };
        if let Some(mut text) = text {
            self.decode(&mut text, &path, &mut pieces, out)?;
            parked.park(key, text);
        }
        // The second search is for a file that has moved again since the index was made.
        for is_second in [false, true] {
            let others =
                if pieces.is_empty() { Vec::new() } else { Index::other_paths(&self.index, place, part, is_second)? };
            for other in &others {
                let Some(next) = pieces.first() else { break };
                // A file that cannot be opened is most likely not the one.
                if let Ok(Some(mut text)) =
                    Text::any(&|range| stored(other, range), other, format, next.from.offset, u64::MAX)
                {
                    self.decode(&mut text, &path, &mut pieces, out)?;
                }
            }
        }
        match losses {
            _ if pieces.is_empty() => {}
            Some(losses) => losses.accept(lost(&path, what), pieces.iter().map(|piece| piece.records).sum()),
            None => return Err(lost(&path, what)),
        }
        Ok(())
    }

    /// Decodes pieces as long as the text has them, and leaves the others. Records show the path of the plan.
    fn decode(&self, text: &mut Text, path: &Path, pieces: &mut &[Piece], out: Out<'_>) -> Result<()> {
        while let Some((piece, others)) = pieces.split_first() {
            match text.next_bytes(piece.len) {
                Ok(bytes) if xxh3_64(&bytes) == piece.hash => {
                    let format = &mut self.reading.format.clone();
                    piece.exceeded_limit.into_iter().for_each(|limit| format.set_limit_bytes(limit as usize));
                    out(Found::Piece(formats::Piece { format, path, from: &piece.from, bytes: &bytes }))?;
                }
                Err(error) if !Compression::is_damage(&error) => return Err(unreadable(path, error)),
                _ => break,
            }
            *pieces = others;
        }
        Ok(())
    }
}

impl Part {
    /// Returns whether its file still has the content that the plan stores.
    pub(super) fn is_in_file(&self, place: &Place) -> bool {
        let Some(content) = &self.content else { return true };
        let from = self.pieces.first().filter(|_| !self.is_compressed).map_or(0, |piece| piece.from.offset);
        let Ok(Some(mut file)) = place.store.open(&self.path, from..from + content.len() as u64) else { return false };
        let mut found = vec![0; content.len()];
        file.read_exact(&mut found).is_ok() && found == **content
    }
}

impl Index {
    /// Returns where a planned file may be after a rename or a rotation.
    fn other_paths(index: &Mutex<Index>, place: &Place, part: &Part, looks_again: bool) -> Result<Vec<PathBuf>> {
        let (Some(files), Some(directory)) = (&place.local, part.path.parent()) else { return Ok(Vec::new()) };
        let mut index = index.lock().unwrap_or_else(PoisonError::into_inner);
        let mut directories = vec![directory.to_owned()];
        if index.listings == 0 || (looks_again && index.listings < LISTINGS_LIMIT) {
            directories.extend(files.walk(&mut |_| Ok(false), false)?.directories);
            *index = Index { listings: index.listings + 1, ..Index::default() };
        }
        directories.retain(|directory| index.directories.insert(directory.clone()));
        let mut found: Vec<_> = directories.iter().flat_map(|directory| files.files_in(directory, |_| true)).collect();
        found.sort_unstable_by_key(|file| Reverse(file.arrived_ns));
        let room = NEWEST_TRIED - index.newest.len();
        index.newest.extend(found.iter().take(room).map(|file| file.path.clone()));
        for file in found {
            for family in rotation::families(&file.path) {
                index.families.entry(family).or_default().insert(file.path.clone());
            }
            index.identities.extend(place.identity(&file).map(|identity| (identity, file.path)));
        }
        let related = index.families.get(&rotation::family(&part.path)).into_iter().flatten();
        Ok(index.identities.get(&part.identity).into_iter().chain(related).chain(&index.newest).cloned().collect())
    }
}

/// All files in the source's directories, whether they match or not.
#[derive(Default)]
struct Index {
    newest: Vec<PathBuf>,
    listings: usize,
    directories: BTreeSet<PathBuf>,
    identities: HashMap<u64, PathBuf>,
    families: HashMap<String, BTreeSet<PathBuf>>,
}
