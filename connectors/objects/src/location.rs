//! Opens the store that a URL names by its scheme.

use std::sync::Arc;

use millpond_connector::{Error, ErrorKind, Result};
use object_store::ObjectStore;
use object_store::path::Path;

use crate::requests::{Requests, failed};
#[cfg(any(feature = "s3", feature = "gcs", feature = "azure"))]
use crate::settings::environment;
use crate::urls::{HIDDEN, split};

/// A bucket or a file system, and a prefix in it.
pub(crate) struct Location {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) prefix: Path,
}

/// Returns an absolute path without `..`, which a key cannot have. The end of the path need not exist.
#[cfg(feature = "tables")]
fn resolve(path: &std::path::Path) -> std::io::Result<std::path::PathBuf> {
    let path = std::path::absolute(path)?;
    path.canonicalize().or_else(|error| match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) if error.kind() == std::io::ErrorKind::NotFound => Ok(resolve(parent)?.join(name)),
        _ => Err(error),
    })
}

impl Location {
    /// Connects only to ask S3 for the region of a bucket.
    #[cfg_attr(
        not(any(feature = "s3", feature = "gcs", feature = "azure", feature = "hdfs")),
        allow(unused, reason = "every store is refused")
    )]
    pub(crate) fn open(url: &str, settings: &[(String, String)], requests: &Requests) -> Result<Self> {
        let wrong = |what: &str| Error::new(ErrorKind::Configuration, format!("{url}: {what}"));
        if url.contains(HIDDEN) {
            return Err(wrong(
                "a URL must not contain credentials. Put them into the environment, or into settings such as `aws_access_key_id`, \
                 `aws_secret_access_key` and `azure_storage_sas_key`",
            ));
        }
        #[cfg(feature = "tables")]
        if let Some(path) = url.strip_prefix("file://") {
            millpond_connector::files::check_local_path(path.as_ref(), "the path after file://")?;
            let path = resolve(path.as_ref()).map_err(|error| wrong("cannot use the path").with_source(error))?;
            let prefix = Path::from_absolute_path(path).map_err(|error| failed(url, error.into()))?;
            let store = object_store::local::LocalFileSystem::new().with_fsync(true);
            return Ok(Location { store: Arc::new(store), prefix });
        }
        let (scheme, place, path) = split(url)
            .ok_or_else(|| wrong("this is no URL such as s3://bucket/prefix, gs://bucket/prefix, az://container/prefix, hdfs://namenode:8020/path or, for tables, file:///path"))?;
        let prefix = Path::parse(path.trim_matches('/')).map_err(|error| failed(url, error.into()))?;
        let invalid = |error: object_store::Error| wrong("a setting is invalid").with_source(error);
        let _entered = (!scheme.starts_with("s3")).then(|| requests.enter());
        let store: Arc<dyn ObjectStore> = match scheme {
            #[cfg(feature = "s3")]
            "s3" | "s3a" => {
                let config = crate::aws::Config::new(settings, environment());
                let builder = config.and_then(|config| config.in_region_of(place, requests)?.s3(place));
                let _entered = requests.enter();
                Arc::new(builder.map_err(|error| error.context(url))?.build().map_err(invalid)?)
            }
            #[cfg(feature = "gcs")]
            "gs" => {
                let (clients, settings) = crate::clients::Clients::of(settings).map_err(|error| error.context(url))?;
                // As without options of our own.
                let options = clients.options.with_allow_http(true);
                let mut builder = object_store::gcp::GoogleCloudStorageBuilder::new().with_client_options(options);
                for (key, value) in crate::settings::GOOGLE.merge(&settings, &environment()).map_err(invalid)? {
                    builder = builder.with_config(key, value);
                }
                Arc::new(builder.with_bucket_name(place).build().map_err(invalid)?)
            }
            #[cfg(feature = "azure")]
            "az" | "abfs" | "abfss" => {
                let (clients, settings) = crate::clients::Clients::of(settings).map_err(|error| error.context(url))?;
                let builder = object_store::azure::MicrosoftAzureBuilder::new().with_client_options(clients.options);
                let mut builder = builder.with_url(format!("{scheme}://{place}"));
                for (key, value) in crate::settings::AZURE.merge(&settings, &environment()).map_err(invalid)? {
                    builder = builder.with_config(key, value);
                }
                Arc::new(builder.build().map_err(invalid)?)
            }
            #[cfg(feature = "hdfs")]
            "hdfs" => {
                let builder = hdfs_native_object_store::HdfsObjectStoreBuilder::new();
                let builder = builder.with_url(format!("hdfs://{place}")).with_config(settings.iter().cloned());
                Arc::new(builder.build().map_err(invalid)?)
            }
            #[cfg(not(feature = "s3"))]
            "s3" | "s3a" => return Err(wrong("build with the feature `s3`")),
            #[cfg(not(feature = "gcs"))]
            "gs" => return Err(wrong("build with the feature `gcs`")),
            #[cfg(not(feature = "azure"))]
            "az" | "abfs" | "abfss" => return Err(wrong("build with the feature `azure`")),
            #[cfg(not(feature = "hdfs"))]
            "hdfs" => return Err(wrong("build with the feature `hdfs`")),
            _ => return Err(wrong(&format!("`{scheme}` is unknown: use s3, gs, az or hdfs"))),
        };
        Ok(Location { store, prefix })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::urls::without_secrets;

    #[test]
    fn a_secret_in_a_url_is_refused_and_never_shown() {
        for url in [
            "s3a://id:sesame@shop/in",
            "s3://id:12/sesame@x@shop",
            "s3://ada@home:sesame@shop",
            "az://shop?sig=a:b@sesame",
            "s3a:/id:sesame@shop",
            "hdfs://ada:sesame@name:8020",
            "az://shop/in?sv=1&sig=sesame",
        ] {
            let error =
                Location::open(&without_secrets(url.into()), &[], &Requests::start().unwrap()).err().expect(url);
            let files = crate::ObjectFiles::at(url);
            let shown = format!("{error} {files:?} {:?}", millpond_connector::files::FileStore::root(&files));
            assert!(shown.contains("must not contain credentials") && !shown.contains("sesame"), "{shown}");
        }
        for url in
            ["abfss://shop@account.example/a:b@c", "s3://shop/a:b@c?", "hdfs://name:8020/ada@home", "file:///a:b@c"]
        {
            assert_eq!(without_secrets(url.into()), url);
        }
    }

    #[test]
    fn a_url_names_a_bucket_and_a_prefix() {
        assert_eq!(split("s3://shop/orders/2026"), Some(("s3", "shop", "orders/2026")));
        assert_eq!(split("hdfs://name:8020"), Some(("hdfs", "name:8020", "")));
        assert_eq!(split("shop/orders"), None);
        assert_eq!(split("s3:///orders"), None);
        let refused = |url| {
            Location::open(url, &[], &Requests::start().unwrap())
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default()
        };
        assert!(refused("ftp://shop").contains("`ftp` is unknown"));
        assert!(refused("shop").contains("this is no URL"));
    }
}
