//! A bucket on an S3 server of its own, whose objects are saved in a fixture and restored with their times.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::SystemTime;

use millpond::objects::ObjectFiles;
use millpond_chaos::S3Server;
use millpond_upgrade::Fixture;

use crate::output_of;
use crate::pipeline::files_below;

pub(crate) struct Bucket(S3Server);

impl Bucket {
    pub(crate) fn empty() -> Bucket {
        let bucket = Bucket(S3Server::start().unwrap());
        fs::create_dir(bucket.path("")).unwrap();
        bucket
    }

    pub(crate) fn restore(fixture: &Fixture) -> Bucket {
        let (bucket, saved) = (Bucket::empty(), fixture.path("bucket"));
        // The server keeps its own files in `.sgwtmp`.
        for file in files_below(&saved, &[".sgwtmp"]) {
            let key = file.strip_prefix(&saved).unwrap().to_str().unwrap();
            bucket.put(key, &fs::read(&file).unwrap(), file.metadata().unwrap().modified().unwrap());
        }
        bucket
    }

    pub(crate) fn save(&self, fixture: &Fixture) {
        output_of(Command::new("cp").arg("-Rp").arg(self.path("")).arg(fixture.path("bucket")));
    }

    /// Uploads an object, which gives it its ETag. It appears under its key only when it has its time.
    pub(crate) fn put(&self, key: &str, content: &[u8], modified: SystemTime) {
        self.0.put("bucket/upload", content).unwrap();
        File::open(self.path("upload")).unwrap().set_modified(modified).unwrap();
        fs::create_dir_all(self.path(key).parent().unwrap()).unwrap();
        fs::rename(self.path("upload"), self.path(key)).unwrap();
    }

    /// Returns where the server keeps an object or a prefix.
    pub(crate) fn path(&self, key: &str) -> PathBuf {
        self.0.directory().join("bucket").join(key)
    }

    /// Returns the settings of a client, for [`files`] and [`parse_settings`].
    pub(crate) fn settings(&self) -> String {
        serde_json::to_string(&self.0.settings()).unwrap()
    }
}

pub(crate) fn parse_settings(settings: &str) -> impl Iterator<Item = (String, String)> {
    serde_json::from_str::<Vec<_>>(settings).unwrap().into_iter()
}

pub(crate) fn files(settings: &str, prefix: &str) -> ObjectFiles {
    let files = ObjectFiles::at(format!("s3://bucket/{prefix}"));
    parse_settings(settings).fold(files, |files, (key, value)| files.setting(key, value))
}
