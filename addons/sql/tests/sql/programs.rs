//! The command `millpond-sql`, its shell on a terminal, and the console with `curl` and a browser.

use std::io::Write;
use std::process::{Command, Stdio};

use millpond::StateBackend::{Memory, RocksDb};

use crate::assert_contains;
use crate::state::{ENDLESS, count, counted};

const PROGRAM: &str = env!("CARGO_BIN_EXE_millpond-sql");

/// Returns the output of a program, or its errors if it fails.
fn run(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect(program);
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[test]
fn the_command_joins_directories_and_writes_each_format() {
    let (pond, other) = (counted(RocksDb, "apple apple pear pear"), counted(Memory, "pear"));
    let sql = |arguments: &[&str]| run(PROGRAM, &[&[pond.directory().to_str().unwrap()], arguments].concat(), "");
    let table = sql(&["select value, count(*) from counts group by value"]).unwrap();
    assert_contains(table, "| value | count(*) |\n+-------+----------+\n| 2     | 2        |");

    let attach = format!("--attach=old={}", other.directory().display());
    let join = "select key, n.value + o.value as total from counts n join old.counts o using (key)";
    assert_eq!(sql(&[join, &attach, "--format=csv"]).unwrap(), "key,total\npear,3\n");
    assert_eq!(sql(&[join, &attach, "--format=json"]).unwrap(), "{\"key\":\"pear\",\"total\":3}\n");
    let place = tempfile::tempdir().unwrap();
    let file = format!("{}/totals.parquet", place.path().display());
    sql(&[join, &attach, "--output", &file]).unwrap();
    // A query that fails leaves the file as it is.
    assert_contains(sql(&[ENDLESS, "--timeout-seconds=1", "--output", &file]).unwrap_err(), "time limit of 1s");
    assert_eq!(millpond_chaos::query_files(&format!("from '{file}'")).unwrap(), "pear\t3\n");
    assert_contains(sql(&[join, &attach, "--memory-mib=0"]).unwrap_err(), "memory limit");
    assert_contains(run(PROGRAM, &["no-such.pond", "select 1"], "").unwrap_err(), "no-such.pond");
}

#[test]
fn an_export_is_whole_or_refused() {
    let (pond, place) = (counted(Memory, "apple"), tempfile::tempdir().unwrap());
    let export = |name: &str, sql: &str| {
        let file = format!("{}/{name}", place.path().display());
        run(PROGRAM, &[pond.directory().to_str().unwrap(), sql, "--output", &file], "").map(|_| file)
    };
    let many = "select * from range(5000)";
    for (name, sql, lines) in
        [("a.jsonl", many, 5000), ("a.ndjson", many, 5000), ("a.CSV", many, 5001), ("a.txt", "select 1", 5)]
    {
        assert_eq!(std::fs::read_to_string(export(name, sql).unwrap()).unwrap().lines().count(), lines, "{name}");
    }
    assert_contains(export("b.tsv", many).unwrap_err(), "b.tsv: no format has this extension");
    assert_contains(export("b.txt", many).unwrap_err(), "only 1000 rows");
    assert_contains(export("b", "select repeat('abc', 1000)").unwrap_err(), "2000 characters");
    assert_eq!(place.path().read_dir().unwrap().count(), 4);
    for name in ["join.csv", "join.json", "join.parquet"] {
        let file = export(name, "select *, 7 as key_2 from counts a, counts b").unwrap();
        let found = millpond_chaos::query_files(&format!("select key, key_2, key_3, value_2 from '{file}'"));
        assert_eq!(found.unwrap(), "apple\t7\tapple\t1\n");
    }
}

#[test]
fn csv_follows_the_rules_of_the_sink_and_shows_null() {
    let pond = counted(Memory, "=1+1");
    let sql = r#"select key as "@k", -1 as n, '' as e, null as z, ['x', null] as l, 'a;=b' as i from counts"#;
    let with =
        |flags: &[&str]| run(PROGRAM, &[&[pond.directory().to_str().unwrap(), sql], flags].concat(), "").unwrap();
    assert_eq!(
        Vec::from_iter(with(&["--format=csv"]).lines()),
        ["'@k,n,e,z,l,i", r#"'=1+1,-1,"",,"[""x"",null]","a;'=b""#]
    );
    assert_contains(with(&["--format=csv", "--exact"]), "\n=1+1,-1,");
    assert_contains(with(&[]), "|   | NULL | [x, NULL] |");
}

#[test]
fn the_shell_lists_and_describes_tables() {
    let pond = counted(Memory, "apple");
    let script = |input| run(PROGRAM, &[pond.directory().to_str().unwrap(), "--format=csv"], input);
    assert_eq!(script(r"\dt").unwrap(), "table_schema,table_name\npublic,counts\npublic,last-visits\npublic,opaque\n");
    for command in [r"\d last-visits", r#"\d public."last-visits";"#] {
        assert_contains(script(command).unwrap(), "\nupdated_ms,UInt64,");
    }
    assert_contains(script(r"\d secret").unwrap_err(), "not found");
}

#[test]
fn the_shell_runs_a_script_up_to_its_first_error() {
    let pond = counted(RocksDb, "apple");
    let script = |input| run(PROGRAM, &[pond.directory().to_str().unwrap()], input);
    let input = "-- a; comment\n\\format csv\nselect ';' as a; select key\nfrom counts";
    assert_eq!(script(input).unwrap(), "a\n;\nkey\napple\n");
    assert_contains(script("select wrong from counts;\nselect 1;").unwrap_err(), "No field named wrong");
}

#[test]
fn the_shell_completes_remembers_and_cancels_on_a_terminal() {
    let pond = counted(RocksDb, "apple");
    run("python3", &["tests/sql/terminal.py", PROGRAM, pond.directory().to_str().unwrap(), ENDLESS], "").unwrap();
}

#[test]
fn the_console_answers_queries_and_has_a_page() {
    let mut pond = counted(RocksDb, "apple");
    millpond_sql::mount(&pond.running().unwrap().console()).unwrap();
    let url = format!("http://{}/sql", pond.running().unwrap().console_address().unwrap());
    let curl = |arguments: &[&str]| {
        run("curl", &[&["--silent", "--include", "--noproxy", "*"], arguments].concat(), "").unwrap()
    };
    assert_contains(curl(&[&url, "-d", "select * from counts"]), "\r\n\r\n{\"key\":\"apple\",\"value\":1}\n");
    let time = count(&mut pond, "apple");
    let answer = curl(&[&format!("{url}?format=csv"), "-d", "select * from counts"]);
    assert_contains(&answer, "key,value\napple,2\n");
    assert_contains(&answer, &format!("Millpond-Batch-Time: {}", time.as_ms()));
    assert_contains(curl(&[&format!("{url}?format=parquet"), "-d", r#"select * from "last-visits""#]), "\r\n\r\nPAR1");

    // Writers recurse into nested values.
    let deep = format!("select {}1{}", "[".repeat(20), "]".repeat(20));
    for format in ["table", "json", "parquet"] {
        assert_contains(curl(&[&format!("{url}?format={format}"), "-d", &deep]), "HTTP/1.1 200");
    }
    assert_contains(curl(&[&url, "-d", "drop table counts"]), "HTTP/1.1 400");
    assert_contains(curl(&[&url, "-d", "select 1", "-H", "Origin: http://stranger.example"]), "HTTP/1.1 403");
    assert_contains(curl(&[&url, "-d", "select repeat('x', 1000) from range(20000)"]), "more than 16 MiB");

    let page = run("chromium-headless-shell", &["--no-sandbox", "--virtual-time-budget=60000", "--dump-dom", &url], "");
    assert_contains(page.unwrap(), "| last-visits | updated_ms ");
}
