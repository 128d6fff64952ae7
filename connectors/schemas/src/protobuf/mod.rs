//! Protobuf, by the descriptors that `protox` makes of a schema.

mod editions;
mod files;
mod read;
mod write;

use millpond_connector::BoxError;
use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor};

use crate::value::{Mismatch, Outcome};
use crate::{Schema, zigzag};

const DURATION: &str = "google.protobuf.Duration";
/// The messages that stand for an object, a list and any value of JSON.
const JSON: [&str; 3] = ["google.protobuf.Struct", "google.protobuf.ListValue", "google.protobuf.Value"];
const TIMESTAMP: &str = "google.protobuf.Timestamp";
const DATE: &str = "google.type.Date";
const TIME_OF_DAY: &str = "google.type.TimeOfDay";
const DECIMAL: &str = "confluent.type.Decimal";

pub(crate) struct Protobuf {
    file: FileDescriptor,
    /// The message to write. Its maps are lists of entries, because a dynamic message would put them in a random order.
    written: MessageDescriptor,
    /// The names of all messages, which values borrow.
    names: std::collections::HashSet<String>,
    /// The schema is a text that does not show the entries of its maps as messages, so paths do not count them.
    hides_entries: bool,
}

impl Protobuf {
    pub(crate) fn parse(schema: &Schema) -> Result<Protobuf, BoxError> {
        let compiler = files::compile(schema)?;
        let (pool, mut all) = (compiler.descriptor_pool(), compiler.file_descriptor_set());
        all.file.iter_mut().flat_map(|file| &mut file.message_type).for_each(without_maps);
        let file_in = |pool: &DescriptorPool| pool.get_file_by_name(files::MAIN).ok_or("it was not compiled");
        let plain = file_in(&DescriptorPool::from_file_descriptor_set(all)?)?;
        let written = match &schema.message {
            None => plain.messages().next().ok_or("it has no message")?,
            Some(name) => [format!("{}.{name}", plain.package_name()), name.clone()]
                .iter()
                .filter_map(|name| plain.parent_pool().get_message_by_name(name))
                .find(|message| message.parent_file() == plain)
                .ok_or_else(|| format!("it has no message {name}"))?,
        };
        let names = pool.all_messages().map(|message| message.name().to_owned()).collect();
        Ok(Protobuf {
            file: file_in(&pool)?,
            written,
            names,
            hides_entries: schema.text.contains('{') && !schema.text.contains("map_entry"),
        })
    }

    /// Reads the path that precedes a message: its length, and an index for each level. A single 0 is the first message.
    fn message_at(&self, bytes: &mut &[u8], counts_entries: bool) -> Outcome<MessageDescriptor> {
        let levels = zigzag::read(bytes)?;
        let mut found = self.file.messages().nth(if levels == 0 { 0 } else { zigzag::read(bytes)? as usize });
        for _ in 1..levels {
            let index = zigzag::read(bytes)? as usize;
            // Clients in other languages than Java count all.
            found = found.and_then(|outer| {
                self.counted(&outer)
                    .nth(index)
                    .filter(|_| !counts_entries)
                    .or_else(|| outer.child_messages().nth(index).filter(|inner| !inner.is_map_entry()))
            });
        }
        found.filter(|_| levels >= 0).ok_or_else(|| Mismatch::new("its schema has no such message"))
    }

    fn counted(&self, outer: &MessageDescriptor) -> impl Iterator<Item = MessageDescriptor> {
        let hides_entries = self.hides_entries;
        outer.child_messages().filter(move |inner| !(hides_entries && inner.is_map_entry()))
    }

    fn write_path(&self, out: &mut Vec<u8>) {
        // The path of a descriptor has the number of a field before each index.
        let mut path = Vec::from_iter(self.written.path().iter().skip(1).step_by(2).copied().map(i64::from));
        let mut outer = self.file.messages().nth(path[0] as usize);
        for index in &mut path[1..] {
            let Some(parent) = outer else { break };
            outer = parent.child_messages().nth(*index as usize);
            *index = self.counted(&parent).take_while(|inner| Some(inner) != outer.as_ref()).count() as i64;
        }
        if path != [0] {
            path.insert(0, path.len() as i64);
        }
        path.into_iter().for_each(|number| zigzag::write(number, out));
    }
}

fn without_maps(message: &mut DescriptorProto) {
    message.options = None;
    message.nested_type.iter_mut().for_each(without_maps);
}

/// Returns whether a message only makes its field `value` optional.
fn is_wrapper(message: &MessageDescriptor) -> bool {
    message.parent_file().name() == "google/protobuf/wrappers.proto"
}
