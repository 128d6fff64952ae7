//! [`Trailing`]: a sink that the pipeline does not wait for.

use std::sync::Arc;

use super::{EncodeRow, EncodeTexts, EncodedSink, IntoSink, Mirror, MirrorAll, Sink};
use crate::error::Result;
use crate::source::{Origin, OriginTable};

const DEFAULT_LIMIT_BYTES: u64 = 1 << 30;

/// A sink that commits behind the pipeline. Created by [`trailing`].
#[derive(Debug)]
pub struct Trailing<S> {
    sink: S,
    limit_bytes: u64,
}

/// Lets a sink commit behind the pipeline, so that batches, answers and starts do not wait for it.
///
/// Its output is committed with the state, and waits there while the sink is away. It arrives exactly once and in order. A row that
/// the sink refuses can no longer change its batch.
///
/// ```
/// # use millpond_connector::sink::{Sink, Trailing, trailing};
/// # fn f(invoices: impl Sink) {
/// let invoices: Trailing<_> = trailing(invoices).limit_bytes(4 << 30);
/// # }
/// ```
pub fn trailing<S>(sink: S) -> Trailing<S> {
    Trailing { sink, limit_bytes: DEFAULT_LIMIT_BYTES }
}

impl<S> Trailing<S> {
    /// Sets how much encoded output may wait. From then on all sources are held back, and only the batches that are planned already
    /// add to it. Default: 1 GiB, minimum: 1.
    pub fn limit_bytes(self, bytes: u64) -> Self {
        Trailing { limit_bytes: bytes.max(1), ..self }
    }
}

impl<S: IntoSink> IntoSink for Trailing<S> {
    fn into_sink(self) -> (Box<dyn Sink>, bool) {
        self.sink.into_sink()
    }

    fn takes_tombstones(&self) -> bool {
        self.sink.takes_tombstones()
    }

    fn trailing_limit_bytes(&self) -> Option<u64> {
        Some(self.limit_bytes)
    }
}

impl<T, M, S: EncodedSink<T, M>> EncodedSink<T, M> for Trailing<S> {
    type Sink = Trailing<S::Sink>;
    type Encoder = S::Encoder;

    fn into_parts(self) -> (Self::Sink, S::Encoder) {
        let (sink, encoder) = self.sink.into_parts();
        (Trailing { sink, limit_bytes: self.limit_bytes }, encoder)
    }
}

impl<K, R, S: Mirror<K, R>> Mirror<K, R> for Trailing<S> {
    type Sink = Trailing<S::Sink>;

    fn into_mirror(self) -> Result<(Self::Sink, EncodeRow<K, R>)> {
        let (sink, encode) = self.sink.into_mirror()?;
        Ok((Trailing { sink, limit_bytes: self.limit_bytes }, encode))
    }

    fn copies(&mut self, table: OriginTable) {
        self.sink.copies(table);
    }
}

impl<S: MirrorAll> MirrorAll for Trailing<S> {
    type Sink = Trailing<S::Sink>;

    fn into_mirror_of(self, origin: Arc<dyn Origin>) -> Result<(Self::Sink, EncodeTexts)> {
        let (sink, encode) = self.sink.into_mirror_of(origin)?;
        Ok((Trailing { sink, limit_bytes: self.limit_bytes }, encode))
    }
}
