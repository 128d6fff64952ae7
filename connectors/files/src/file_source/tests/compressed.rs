//! Compressed files: read once, within the limits of a batch, and named if they are damaged.

use std::io::Write;

use super::site::Site;
use super::*;

fn compressed(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn many_lines() -> Vec<String> {
    (0..100_000).map(|n| format!("order {}", n * 7919 % 100_000)).collect()
}

#[test]
fn a_compressed_file_is_read_as_its_text_with_and_without_content_in_the_log() {
    for content_bytes in [0, 2 << 20] {
        let folder = Folder::new();
        let lines = many_lines();
        let path = folder.put("a.gz", compressed(&lines.join("\n")), 500);
        folder.put("b.txt", "plain\n", 600);
        folder.put("c.GZ", compressed(""), 700);
        let directory =
            FileSource::directory(folder.path()).log_content_bytes(content_bytes).batch_limit_bytes(500_000);
        let mut source = started(directory, None);
        let first = plan(&mut source, 1000);
        let batches = [1000, 2000, 3000].map(|time_ms| batch(&mut source, time_ms));
        assert!(batches.iter().all(|batch| batch.concat().len() < 500_000), "the limit counts text");
        assert_eq!(batches.concat(), [&lines[..], &["plain".to_owned()]].concat());
        assert_eq!(batch(&mut source, 2000), batches[1], "a replay from the middle");
        std::fs::write(path, compressed("something else\n")).unwrap();
        match collect(&mut source, &first) {
            Ok(replayed) => assert!(content_bytes > 0 && replayed.records == batches[0]),
            Err(error) => assert!(content_bytes == 0 && error.to_string().contains("a.gz has changed"), "{error}"),
        }
    }
}

#[test]
fn a_compressed_file_that_is_copied_in_slowly_waits_until_it_is_complete() {
    let (mut site, file) = (Site::directory(), compressed("one\ntwo"));
    for part in [&file[..1], &file[1..file.len() - 2]] {
        site.append("orders", part);
        assert_eq!(site.tick(), "");
    }
    site.append("orders", &file[file.len() - 2..]);
    assert_eq!(site.tick(), "one two");
}

#[test]
fn a_log_that_is_compressed_in_place_is_not_read_again() {
    let mut site = Site::directory();
    site.append("app.log.1", "one\n");
    assert_eq!(site.tick(), "one");
    site.sh("gzip --keep app.log.1");
    assert_eq!(site.tick(), "");
    site.sh("rm app.log.1");
    assert_eq!((site.settle(), site.incidents()), (String::new(), 0));
}

#[test]
fn an_unread_generation_that_is_seen_beside_its_compressed_copy_is_read_once() {
    for (pattern, rotation) in [("*.log", "cp -p"), ("*", "cp -p"), ("*", "mv")] {
        let mut site = Site::glob(pattern);
        let rotate = format!("{rotation} app.log app.log.1; : > app.log; gzip --keep app.log.1");
        let mut read = Vec::new();
        for step in [
            "echo one > app.log",
            &format!("{rotate}; rm app.log.1"),
            &format!(
                "echo two >> app.log; touch -d @{} app.log; mv app.log.1.gz app.log.2.gz; {rotate}",
                site::ZERO_MS / 1000 + 3
            ),
            "rm app.log.1",
        ] {
            site.sh(step);
            read.push(site.tick());
        }
        read.push(site.settle());
        read.retain(|lines| !lines.is_empty());
        assert_eq!(read, ["one", "two"], "{pattern}, {rotation}");
    }
}

#[test]
fn a_damaged_compressed_file_is_one_malformed_record() {
    let folder = Folder::new();
    let file = compressed(&many_lines().join("\n"));
    folder.put("a.gz", &file[..file.len() / 2], 500);
    folder.put("b.gz", compressed("good\n"), 600);
    for content_bytes in [0, 2 << 20] {
        let source = || FileSource::directory(folder.path()).log_content_bytes(content_bytes);
        let mut stopping = started(source(), None);
        let plan = plan(&mut stopping, 1000);
        let error = collect(&mut stopping, &plan).unwrap_err();
        assert!(error.to_string().contains("a.gz, byte 0: the record is malformed: the file is damaged"), "{error}");
        let collected = read(&mut started(source().skip_malformed(), None), &plan);
        assert_eq!((collected.records, collected.skipped), (vec!["good".to_owned()], 1));
    }
}

#[test]
fn a_log_that_leaves_the_pattern_and_is_compressed_before_its_first_batch_is_read() {
    for rotation in ["mv", "cp -p"] {
        let mut site = Site::glob("*.log");
        let write = format!("echo one > app.log; touch -d @{} app.log", site::ZERO_MS / 1000 + 4);
        for step in [write, format!("{rotation} app.log app.log.1; : > app.log")] {
            site.sh(&step);
            assert_eq!(site.tick(), "");
        }
        site.sh("gzip app.log.1");
        assert_eq!((site.settle(), site.incidents()), ("one".into(), 0), "{rotation}");
    }
}
