//! Reads the editions 2023 and 2024, which the parser lacks, as proto3. There, a field needs `optional` to show whether it is set.

use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, OneofDescriptorProto, UninterpretedOption,
};
use protox::Error;
use protox::file::File;

pub(super) fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, Error> {
    let statement = text
        .lines()
        .filter_map(|line| Some(line.split_once(';')?.0))
        .find(|line| matches!(&*line.replace([' ', '\t', '"', '\''], ""), "edition=2023" | "edition=2024"));
    let Some(statement) = statement else { return File::from_source(name, text).map(Into::into) };
    // Editions write reserved names without quotes.
    let is_names = |rest: &str| {
        rest.split(',').all(|name| name.trim().bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'))
    };
    let statements = text
        .split(';')
        .map(|one| one.rsplit_once("reserved ").filter(|(_, rest)| is_names(rest)).map_or(one, |(before, _)| before));
    let text = Vec::from_iter(statements).join(";");
    let mut file =
        FileDescriptorProto::from(File::from_source(name, &text.replacen(statement, "syntax = 'proto3'", 1))?);
    let is_implicit =
        file.options.as_mut().and_then(|options| take_features(&mut options.uninterpreted_option)) == Some(true);
    file.message_type.iter_mut().for_each(|message| convert(message, is_implicit));
    file.enum_type.iter_mut().for_each(convert_enum);
    Ok(file)
}

/// Removes the features from options. Returns whether they make presence implicit, if they mention it.
fn take_features(options: &mut Vec<UninterpretedOption>) -> Option<bool> {
    let has = |option: &UninterpretedOption, word: &str| option.name.iter().any(|name| name.name_part == word);
    let features = Vec::from_iter(options.extract_if(.., |option| has(option, "features")));
    let presence = features
        .iter()
        .find(|option| has(option, "field_presence") || option.aggregate_value().contains("field_presence"))?;
    Some(presence.identifier_value() == "IMPLICIT" || presence.aggregate_value().contains("IMPLICIT"))
}

fn convert(message: &mut DescriptorProto, is_implicit: bool) {
    let is_entry = message.options.as_mut().is_some_and(|options| {
        take_features(&mut options.uninterpreted_option);
        options.map_entry()
    });
    for field in message.field.iter_mut().filter(|_| !is_entry) {
        let own = field.options.as_mut().and_then(|options| take_features(&mut options.uninterpreted_option));
        if !own.unwrap_or(is_implicit) && field.label() != Label::Repeated && field.oneof_index.is_none() {
            (field.proto3_optional, field.oneof_index) = (Some(true), Some(message.oneof_decl.len() as i32));
            message.oneof_decl.push(OneofDescriptorProto { name: Some(format!("_{}", field.name())), options: None });
        }
    }
    message.nested_type.iter_mut().for_each(|inner| convert(inner, is_implicit));
    message.enum_type.iter_mut().for_each(convert_enum);
}

fn convert_enum(symbols: &mut EnumDescriptorProto) {
    symbols.options.iter_mut().for_each(|options| _ = take_features(&mut options.uninterpreted_option));
}
