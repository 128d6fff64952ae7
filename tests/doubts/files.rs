//! The doubts of files, sockets and pushes.

use std::io::Write;
use std::net::TcpListener;

use millpond::prelude::*;
use millpond::source::{SocketSource, channel};
use millpond_chaos::wait_until;

use crate::harness::{Way, three_ways};
use crate::support::{App, LIMIT, Outcome, batches};

fn copy(source: FileSource) -> impl FnOnce(&Graph<'_>, FileSink) {
    move |graph, out| graph.source("in", source.quiet_time(Duration::ZERO)).sink("out", out.escape())
}

fn copied(way: Way, files: &[(&str, &str)], existing: Option<bool>) -> Outcome {
    let app = App::new();
    files.iter().for_each(|(name, text)| app.write(name, text));
    let source = FileSource::glob(format!("{}/*", app.path("in").display()));
    app.run(way, 3, copy(existing.into_iter().fold(source, FileSource::existing_files)))
}

pub(crate) fn addresses(graph: &Graph<'_>, out: FileSink) {
    graph.source("in", batches(&[&[1_u64], &[2], &[3]])).map(|number| format!("{number}\t\\\nRoad")).sink("out", out);
}

#[test]
fn unescaped_text() {
    let outputs = three_ways(Doubt::UNESCAPED_TEXT, "out", 2, |way| App::new().run(way, 2, addresses));
    assert_eq!(outputs, ("1\t\\\nRoad\n2\t\\\nRoad\n".into(), Some("1\t\\\\nRoad\n2\t\\\\nRoad\n".into())));
}

#[test]
fn existing_files() {
    let outputs = three_ways(Doubt::EXISTING_FILES, "in", 1, |way| copied(way, &[("a", "old\n")], None));
    assert_eq!(outputs, (String::new(), Some("old\n".into())));
    assert_eq!(copied(Way::With, &[("a", "old\n")], Some(false)).unwrap(), (Vec::new(), String::new()));
}

#[test]
fn the_edition_changes_neither_the_start_nor_the_lines_of_a_source_that_has_run() {
    for (first, second, output) in [(Way::Without, Way::With, "a\nb\n"), (Way::With, Way::Without, "old\na\\rb\n")] {
        let app = App::new();
        app.write("old", "old\n");
        app.run(first, 1, copy(FileSource::directory(app.path("in")))).unwrap();
        app.write("new", "a\rb\n");
        assert_eq!(app.run(second, 2, copy(FileSource::directory(app.path("in")))).unwrap().1, output);
    }
}

#[test]
fn hidden_files() {
    // More than a listing names.
    let checksums = Vec::from_iter((0..200).map(|number| format!(".part-{number}.crc")));
    let mut files =
        vec![("_1.txt", "a\n"), ("_SUCCESS", ""), ("_committed_71", ""), ("_metadata", ""), (".upload", "b\n")];
    files.extend(checksums.iter().map(|name| (&**name, "")));
    assert_eq!(three_ways(Doubt::HIDDEN_FILES, "in", 1, |way| copied(way, &files, Some(true))).0, "");
}

#[test]
fn a_data_set_has_hidden_files_too() {
    let outputs = three_ways(Doubt::HIDDEN_FILES, "text_file", 1, |way| {
        let app = App::new();
        ["_1.txt", "2.txt", "_SUCCESS"].into_iter().for_each(|name| app.write(name, name));
        let context = app.builder(way).open(|graph| {
            let lines = BatchContext::new().text_file(app.path("in/*"))?.collect()?;
            graph.source("in", batches(&[&lines[..]])).sink("out", FileSink::text(app.path("out")));
            Ok(())
        });
        app.finish(&context?.start()?, 1)
    });
    assert_eq!(outputs, ("2.txt\n".into(), None));
}

#[test]
fn lone_carriage_return() {
    let run = |way, text| copied(way, &[("a", text)], Some(true));
    let outputs = three_ways(Doubt::LONE_CARRIAGE_RETURN, "in", 1, |way| run(way, "a\rb\r\nc\n"));
    assert_eq!(outputs, ("a\nb\nc\n".into(), Some("a\\rb\nc\n".into())));
    for way in [Way::Without, Way::With] {
        assert_eq!(run(way, "a\rb\r").unwrap(), (Vec::new(), "a\nb\n".into()));
    }
}

#[test]
fn file_incident() {
    three_ways(Doubt::FILE_INCIDENT, "in", 1, |way| {
        let app = App::new();
        app.write("log", "a long line\n");
        let running = app.start(way, copy(FileSource::directory(app.path("in")).existing_files(true)))?;
        app.tick(&running, 1)?;
        app.write("log", "short\n");
        app.finish(&running, 15)
    });
}

#[test]
fn literal_path() {
    millpond_test_support::in_own_process(|| {
        three_ways(Doubt::LITERAL_PATH, "in", 1, |way| {
            let app = App::new();
            std::fs::create_dir(app.path("$DATA")).and(std::env::set_current_dir(app.path(""))).unwrap();
            app.run(way, 1, copy(FileSource::directory("$DATA")))
        });
        let app = App::new();
        std::fs::create_dir(app.path("~")).and(std::env::set_current_dir(app.path(""))).unwrap();
        let cluster = millpond::Cluster::on("127.0.0.1:1").checkpoints("~/store");
        let error = StreamingContext::builder("app").cluster(cluster).edition(2).open(|_| Ok(())).unwrap_err();
        assert!(error.to_string().contains("doubt literal_path"), "{error}");
    });
}

#[test]
fn unchecked_fields() {
    three_ways(Doubt::UNCHECKED_FIELDS, "object_file", 1, |way| {
        let value = serde_json::Value::from_iter((0..100).map(|field| (field.to_string(), "x".repeat(1000))));
        let app = App::new();
        BatchContext::new().parallelize([value], 1).save_as_object_file(app.path("saved"))?;
        let context = app.builder(way).open(|graph| {
            let count = BatchContext::new().object_file::<serde_json::Value>(app.path("saved"))?.count()?;
            graph.source("in", batches(&[&[count]])).print();
            Ok(())
        });
        app.finish(&context?.start()?, 0)
    });
}

#[test]
fn malformed_lines() {
    let (output, _) = three_ways(Doubt::MALFORMED_LINES, "in", 1, |way| {
        let (app, server) = (App::new(), TcpListener::bind("127.0.0.1:0").unwrap());
        let socket = SocketSource::connect(server.local_addr().unwrap().to_string()).json::<u64>();
        let running = app.start(way, |graph, out| graph.source("in", socket).sink("out", out))?;
        let mut connection = server.accept().unwrap().0;
        connection.write_all(b"one\n2\n").unwrap();
        let has_ended = || Ok((app.tick(&running, 1).is_err() || !app.output().is_empty()).then_some(()));
        wait_until(LIMIT, "the lines", has_ended).unwrap();
        app.finish(&running, 1)
    });
    assert_eq!(output, "2\n");
}

#[test]
fn old_push_number() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    three_ways(Doubt::OLD_PUSH_NUMBER, "in", 1, |way| {
        let app = App::new();
        let push = |numbers: Vec<u64>| {
            let (pusher, source) = channel::<u64>();
            let running = app.start(way, |graph, out| graph.source("in", source).sink("out", out))?;
            let pushes = Vec::from_iter(numbers.into_iter().map(|number| pusher.push_once("till", number, number)));
            let pushed = pushes.into_iter().try_for_each(|push| runtime.block_on(push));
            pushed.and(app.finish(&running, 1))
        };
        // A start remembers only 512 gaps.
        push((1..600).map(|number| 2 * number).collect())?;
        push(vec![3])
    });
}

#[test]
fn truncated_log() {
    let outputs = three_ways(Doubt::TRUNCATED_LOG, "app", 1, |way| {
        let (app, (pusher, source)) = (App::new(), channel::<String>());
        let running = app.start(way, |graph, out| graph.source("in", source).sink("out", out))?;
        ["kept", "lost"].into_iter().try_for_each(|word| pusher.push_blocking(word.into())).and(running.stop())?;
        for path in std::fs::read_dir(app.path("pond/log")).unwrap().map(|entry| entry.unwrap().path()) {
            let bytes = std::fs::read(&path).unwrap();
            if let Some(end) = bytes.windows(4).position(|word| word == b"lost") {
                std::fs::write(path, &bytes[..end]).unwrap();
            }
        }
        app.run(way, 1, |graph, out| graph.source("in", channel::<String>().1).sink("out", out))
    });
    assert_eq!(outputs, ("kept\n".into(), Some("kept\n".into())));
}

#[test]
fn the_first_program_counts_the_licenses_without_a_doubt() {
    let (doubts, output) = App::new()
        .run(Way::With, 2, |graph, out| {
            graph
                .source("lines", FileSource::directory("/usr/share/common-licenses"))
                .flat_map_into(|line, words| words.extend(line.split_whitespace().map(String::from)))
                .map(|word| (word, 1_u64))
                .fold_state("counts", 0, |total, one| total + one)
                .sink("counts-out", out);
        })
        .unwrap();
    assert_eq!((doubts, output.contains("\nGNU\t")), (Vec::new(), true));
}
