//! Sources and sinks on S3, Google Cloud Storage, Azure and HDFS, against real servers.

mod parquet;
mod sinks;
mod sources;
mod store;
mod values;

use std::sync::OnceLock;

use millpond::objects::ObjectFiles;
use millpond_chaos::broker::unique_name;
use millpond_chaos::{AzureServer, GcsServer, HdfsCluster, S3Server};

fn with_settings<const N: usize>(url: String, settings: [(&'static str, String); N]) -> ObjectFiles {
    settings.into_iter().fold(ObjectFiles::at(url), |files, (key, value)| files.setting(key, value))
}

/// An empty prefix in a new bucket.
fn s3() -> (&'static S3Server, String, ObjectFiles) {
    let server = S3Server::shared();
    let bucket = server.create_bucket().unwrap();
    let files = with_settings(format!("s3://{bucket}/some/prefix"), server.settings());
    (server, bucket, files)
}

/// An empty prefix in a new bucket of Google Cloud Storage.
fn gcs() -> ObjectFiles {
    static SERVER: OnceLock<GcsServer> = OnceLock::new();
    let server = SERVER.get_or_init(|| GcsServer::start().unwrap());
    with_settings(format!("gs://{}/some/prefix", server.create_bucket().unwrap()), server.settings())
}

/// An empty prefix in a new container on Azure.
fn azure() -> ObjectFiles {
    static SERVER: OnceLock<AzureServer> = OnceLock::new();
    let server = SERVER.get_or_init(|| AzureServer::start().unwrap());
    with_settings(format!("az://{}/some/prefix", server.create_container().unwrap()), server.settings())
}

/// A new directory on HDFS.
fn hdfs() -> ObjectFiles {
    ObjectFiles::at(format!("{}/{}", HdfsCluster::shared().url(), unique_name("some/directory")))
}
