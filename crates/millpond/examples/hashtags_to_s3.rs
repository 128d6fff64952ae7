//! Counts hashtags of a stream of posts, and writes the counts to S3.
//!
//! The stream has a JSON object for each post, as Mastodon serves them: the text is in `content`.

use clap::Parser;
use millpond::prelude::*;
use millpond::receivers::HttpSource;
use serde::Deserialize;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
#[command(about = "Counts hashtags, from an HTTP stream to S3")]
struct Options {
    /// The stream, such as https://mastodon.example/api/v1/streaming/public
    #[arg(long)]
    stream: String,
    /// Value of the request's header `authorization`
    #[arg(long)]
    authorization: Option<String>,
    /// Prefix for the output, such as s3://bucket/hashtags
    #[arg(long)]
    output: String,
    /// Directory for log and checkpoints; created if it is missing
    #[arg(long)]
    directory: std::path::PathBuf,
}

#[derive(Deserialize)]
struct Post {
    content: String,
}

fn main() -> millpond::Result<()> {
    let Options { stream, authorization, output, directory } = Options::parse();
    let posts =
        authorization.into_iter().fold(HttpSource::get(stream), |posts, value| posts.header("authorization", value));
    StreamingContext::builder("hashtags-to-s3")
        .directory(directory)
        .open(|graph| {
            graph
                .source("posts", posts.json::<Post>().skip_malformed())
                .flat_map_into(|post, tags| {
                    tags.extend(
                        post.content.split_whitespace().filter(|word| word.starts_with('#')).map(str::to_lowercase),
                    );
                })
                .map(|tag| (tag, 1_u64))
                .fold_state("hashtags", 0, |total, one| total + one)
                .sink("hashtags-out", ObjectSink::text(output));
            Ok(())
        })?
        .run_until_signal_with(|_| eprintln!("ready"))
}
