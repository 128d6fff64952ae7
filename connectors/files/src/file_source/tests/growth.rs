//! Files that are written in place, replaced, rotated and truncated.

use super::site::{Site, numbers};
use super::*;

#[test]
fn half_a_line_is_no_record_also_after_a_restart() {
    let mut site = Site::directory();
    site.append("a", "tea,300\njam,12");
    assert_eq!(site.tick(), "tea,300");
    site.assert_shows("a", "incomplete");
    site.restart();
    assert_eq!(site.tick(), "");
    site.append("a", "50\nrye,7\n");
    assert_eq!((site.tick(), site.source.passed_over().count), ("jam,1250 rye,7".into(), 0));
}

#[test]
fn a_last_line_without_an_end_is_a_record_when_the_file_is_closed_and_quiet_or_was_moved_in() {
    let mut site = Site::directory();
    let open = site.append("open", "slow");
    site.sh("printf quiet > closed; printf moved > ../new; mv ../new .");
    assert_eq!(site.tick(), "moved");
    assert_eq!([9, 1, 3600].map(|seconds| site.after(seconds).unwrap()), ["", "quiet", ""]);
    drop(open);
    assert_eq!(site.settle(), "slow");

    site.sh("printf '\\nnext\\n' >> closed");
    assert_eq!((site.tick(), site.incidents()), ("next".into(), 0));
    site.sh("printf 'ly\\nlast\\n' >> open");
    assert_eq!((site.tick(), site.incidents()), ("last".into(), 1));
    site.assert_said("open continues a last line");
}

#[test]
fn half_a_binary_record_waits_too() {
    let mut site = Site::new(|root| FileSource::directory(root).fixed_length(2).with_decoder(Utf8));
    site.append("a", "abc");
    assert_eq!(site.tick(), "ab");
    site.append("a", "d");
    assert_eq!(site.tick(), "cd");
}

#[test]
fn k11_the_first_start_holds_over_restarts() {
    let mut site = Site::before_first_batch(|root| FileSource::directory(root).existing_files(false));
    site.sh("seq 5000 > old; printf half >> old; seq 9 | gzip > older.gz");
    assert_eq!(site.tick(), "");
    site.sh("touch *; mv older.gz oldest.gz");
    site.restart();
    assert_eq!(site.settle(), "");
    site.append("old", " a line\nnew\n");
    assert_eq!((site.tick(), site.incidents()), ("new".into(), 0));
}

#[test]
fn a_longer_version_that_is_copied_slowly_over_a_file_adds_only_its_new_lines() {
    let mut site = Site::directory();
    site.sh("seq 3000 > a");
    site.tick();
    for step in ["seq 1000 > a", "seq 1001 2000 >> a", "seq 2001 2500 >> a"] {
        site.sh(step);
        assert_eq!(site.after(8).unwrap(), "");
    }
    site.sh("seq 2501 3002 >> a");
    assert_eq!((site.settle(), site.incidents()), ("3001 3002".into(), 0));
}

#[test]
fn a_file_that_differs_only_in_its_middle_is_another_file() {
    let mut site = Site::directory();
    site.sh("seq 30000 > a");
    site.tick();
    site.sh("sed -i s/^15000$/99999/ a");
    assert_eq!(site.tick(), numbers(1..=30000).replace("15000", "99999"));
}

#[test]
fn equal_content_counts_under_another_name_and_after_a_deletion() {
    let mut site = Site::directory();
    for step in ["echo x > a", "cp -p a b", "cp a a.1", "cp a .a; touch -d @5 .a; rm a; mv .a a", "cp -p b c; rm b"] {
        site.sh(step);
        assert_eq!(site.settle(), "x", "{step}");
    }
    site.assert_said("c begins with the content of");
    site.sh("echo x > b; touch -d yesterday b");
    assert_eq!((site.tick(), site.incidents()), ("x".into(), 0));
}

#[test]
fn the_same_path_and_content_with_a_new_inode_counts_as_read_and_is_reported() {
    let mut site = Site::directory();
    site.sh("echo x > a; echo y > b");
    site.tick();
    site.sh("cd ..; mv in old; cp -r old in; mv in/b in/c");
    site.restart();
    assert_eq!((site.settle(), site.incidents()), (String::new(), 0));
    site.assert_said("a is another file with the same content");
    site.assert_said("c begins with the content of");
}

#[test]
fn files_are_remembered_while_their_volume_is_away() {
    let mut site = Site::directory();
    site.sh("echo x > a");
    site.tick();
    site.sh("cd ..; mv in old; mkdir in");
    assert_eq!(site.settle() + &site.after(3600).unwrap(), "");
    site.restart();
    site.sh("cp ../old/a .; echo y >> a");
    assert_eq!(site.settle(), "y");
}

#[test]
fn a_file_that_comes_back_after_it_was_forgotten_is_known_to_the_running_process() {
    let mut site = Site::directory();
    site.sh("echo x > a");
    site.tick();
    site.sh("mv a ..");
    assert_eq!(site.settle() + &site.after(3600).unwrap(), "");
    assert_eq!(site.newest.positions.len(), 1);
    site.sh("mv ../a b");
    assert_eq!(site.settle(), "");
}

#[test]
fn a_log_is_followed_when_it_is_rotated_out_of_the_pattern() {
    let mut site = Site::glob("*.log");
    site.sh("echo 1 > app.log");
    site.tick();
    site.sh("echo 2 >> app.log; mv app.log app.log.1; : > app.log");
    assert_eq!(site.tick(), "2");
    site.restart();
    site.sh("echo 3 >> app.log.1");
    assert_eq!((site.settle(), site.incidents()), ("3".into(), 0));
}

#[test]
fn lines_between_a_copy_and_its_truncation_do_not_double_the_log() {
    let mut site = Site::directory();
    site.sh("seq 1000 > app.log");
    site.tick();
    site.sh("cp app.log app.log.1; echo between >> app.log");
    assert_eq!(site.tick(), "between");
    site.sh("echo after > app.log");
    assert_eq!((site.settle(), site.incidents()), ("after".into(), 1));
}

#[test]
fn the_hole_that_a_truncation_leaves_before_a_writer_is_no_text() {
    let mut site = Site::directory();
    let mut writer = File::create(site.root.join("app.log")).unwrap();
    for line in ["first", "second", "third"] {
        std::io::Write::write_all(&mut writer, format!("{line}\n").as_bytes()).unwrap();
        assert_eq!((site.tick(), site.incidents()), (line.into(), 0));
        site.sh(&format!("cp app.log app.log.{line}; : > app.log"));
    }
}

#[test]
fn a_truncation_over_unread_lines_is_named_and_counted_and_the_others_go_on() {
    let mut site = Site::new(|root| FileSource::directory(root).batch_limit_bytes(4));
    site.sh("seq 4 > app.log");
    assert_eq!(site.tick(), "1 2");
    site.sh("echo 5 > app.log; echo 6 > other");
    assert_eq!((site.tick(), site.incidents(), site.source.status().lost_records), ("5 6".into(), 1, 1));
    site.assert_said("app.log was truncated or overwritten, and unread lines are lost");
    site.assert_shows("app.log", "truncated");
}

#[test]
fn h24_a_file_begun_must_stay() {
    let mut site = Site::new(|root| FileSource::directory(root).batch_limit_bytes(4));
    site.sh("seq 4 > a");
    site.tick();
    site.sh("mv a ..");
    assert_eq!(site.tick(), "", "a listing can miss a file that is being moved");
    let error = site.after(10).unwrap_err();
    assert!(error.kind() == ErrorKind::Restore && error.to_string().contains("a has gone"), "{error}");
    site.sh("mv ../a .");
    site.restart();
    assert_eq!(site.tick(), "3 4");
}

#[test]
fn lost_files_are_reported_and_left_out_if_asked() {
    let lossy = |root: &Path| FileSource::directory(root).log_content_bytes(0).on_lost_file(DataLoss::Skip);
    let mut site = Site::new(move |root| lossy(root).batch_limit_bytes(6));
    site.sh("seq 2 > a; seq 3 4 > b; seq 5 6 > c");
    assert_eq!(site.tick(), "1 2 3");
    site.sh("mv a b ..");
    assert_eq!(collect(&mut site.source, &site.newest).unwrap().records, [""; 0]);
    assert_eq!((site.settle(), site.incidents(), site.source.status().lost_records), ("5 6".into(), 3, 4));
    site.sh("mv ../b .");
    assert_eq!(site.tick(), "4");
}

#[test]
fn the_tasks_of_a_cluster_agree_on_a_file_under_whichever_name_they_see_it() {
    let shared = Site::directory();
    let [mut first, mut second] = [0, 1].map(|number| {
        let root = shared.root.clone();
        Site::new(move |_| {
            let (mut source, mut task) = (FileSource::directory(&root), Task::only("test"));
            (task.number, task.count) = (number, 2);
            source.divide(&task).unwrap();
            source
        })
    });
    shared.sh("for n in $(seq 10 29); do echo $n > $n.part; done");
    let early = first.tick();
    shared.sh("for n in $(seq 10 29); do echo $((n + 20)) >> $n.part; mv $n.part $n.txt; done");
    let all = [early, first.settle(), second.settle()];
    let mut lines: Vec<&str> = all.iter().flat_map(|lines| lines.split(' ')).collect();
    lines.sort_unstable();
    assert_eq!(lines.join(" "), numbers(10..=49));
}

#[test]
fn a_json_array_that_is_cut_off_is_reported_once_its_writer_has_ended() {
    let mut site = Site::new(|root| FileSource::directory(root).json::<String>());
    site.sh(r#"echo '["a"]' > a"#);
    let writer = site.append("b", "[\"b\",\n\"c\",");
    assert_eq!((site.tick(), site.incidents()), ("a b c".into(), 0));
    drop(writer);
    assert_eq!((site.settle(), site.settle(), site.incidents()), (String::new(), String::new(), 1));
    site.assert_said("ends inside a JSON array");
    site.append("b", r#""d"]"#);
    assert_eq!((site.settle(), site.incidents()), ("d".into(), 1));
}

#[test]
fn a_generation_that_was_copied_in_after_its_log_stays_unread() {
    for change in ["mv app.log.1 app.log.2; mv app.log app.log.1; echo bb > app.log", "echo bb > app.log"] {
        let mut site = Site::glob("*.log");
        site.sh("echo a > app.log; echo old > app.log.1; touch -d 2001-01-01 app.log.1");
        assert_eq!(site.settle(), "a");
        site.sh(change);
        assert_eq!(site.settle(), "bb", "{change}");
    }
}
