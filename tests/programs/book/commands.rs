//! Checks all commands in the book without running them: the syntax of shell blocks, and that the goals, subcommands, options,
//! packages, targets and features of `make`, `cargo` and `millpond` exist.

use std::ffi::OsStr;
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

use super::{blocks, millpond, pages, read, root};

type Checked<T = ()> = Result<T, String>;

static PACKAGES: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let metadata = output(env!("CARGO"), &["metadata", "--no-deps", "--offline", "--format-version=1"]).unwrap();
    serde_json::from_str::<Value>(&metadata).unwrap()["packages"].as_array().expect("packages").clone()
});

fn output(program: impl AsRef<OsStr>, arguments: &[&str]) -> Checked<String> {
    let output =
        Command::new(program).args(arguments).current_dir(root()).output().map_err(|error| error.to_string())?;
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn require(exists: bool, name: &str) -> Checked {
    if exists { Ok(()) } else { Err(format!("there is no `{name}`")) }
}

fn check_options(help: &str, words: &[&str]) -> Checked {
    let mut options = words.iter().filter(|word| word.starts_with('-'));
    options.try_for_each(|option| require(help.split([' ', ',', '\n']).any(|word| word == *option), option))
}

fn check_make(words: &[&str]) -> Checked {
    // These goals have a makefile of their own, whose goals are the values of `ONLY`.
    let goal = words.iter().find(|word| ["check", "chaos", "bench"].contains(word));
    let part = goal.map(|goal| read(&format!("scripts/make/{goal}.mk")));
    let makefile = read("Makefile") + &read("scripts/make/common.mk");
    words.iter().try_for_each(|word| match (word.split_once('='), &part) {
        (Some(("ONLY", value)), Some(part)) => require(
            value == "help"
                || part.contains(&format!(
                    "
{value}:"
                )),
            word,
        ),
        (Some((variable, _)), _) => {
            require(part.iter().chain([&makefile]).any(|text| text.contains(&format!("$({variable})"))), word)
        }
        (None, _) => require(
            makefile.contains(&format!(
                "
{word}:"
            )),
            word,
        ),
    })
}

fn check_cargo(subcommand: &str, words: &[&str]) -> Checked {
    let mut parts = words.split(|word| *word == "--");
    let (own, passed_on) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    check_options(&output(env!("CARGO"), &[subcommand, "--help"])?, own)?;
    let value = |option| own.windows(2).find(|pair| pair[0] == option).map(|pair| pair[1]);
    let name = value("-p").or(own.iter().copied().find(|word| word.starts_with("millpond")));
    if name.is_none() && ["add", "install"].contains(&subcommand) {
        // A crate of others: the programs are compiled with those of the workspace.
        let name = own.iter().find(|word| !word.starts_with('-')).ok_or("no crate is named")?;
        return require(read("Cargo.toml").contains(&format!("\n{name} = ")), name);
    }
    let packages: Vec<_> = PACKAGES.iter().filter(|package| name.is_none_or(|name| package["name"] == name)).collect();
    require(!packages.is_empty(), name.unwrap_or_default())?;
    if ["add", "install"].contains(&subcommand) {
        let path = value("--path").and_then(|path| path.strip_prefix("../millpond/"));
        let path = path.ok_or("Millpond is in no registry, so it needs `--path ../millpond/...`")?;
        require(packages[0]["manifest_path"].as_str().unwrap().ends_with(&format!("/{path}/Cargo.toml")), path)?;
    }
    for feature in value("--features").into_iter().flat_map(|features| features.split(',')) {
        require(packages.iter().any(|package| package["features"].get(feature).is_some()), feature)?;
    }
    for name in ["--example", "--test", "--bin"].into_iter().filter_map(value) {
        let mut targets = packages.iter().flat_map(|package| package["targets"].as_array().expect("targets"));
        require(targets.any(|target| target["name"] == name), name)?;
    }
    let program = match (subcommand, value("--example"), name) {
        ("run", Some(example), _) if !passed_on.is_empty() => crate::path(example),
        ("run", _, Some("millpond-gallery")) => millpond().with_file_name("gallery"),
        _ => return Ok(()),
    };
    // The program parses the arguments before `--help`, and fails for one that it does not know.
    output(program, &[passed_on, &["--help"]].concat()).map(drop)
}

/// Checks the commands in a line, and returns how many of them are of a known program.
fn check(line: &str) -> Checked<usize> {
    let unquoted: String = line.split(" #").next().unwrap_or_default().split('"').step_by(2).collect();
    let mut known = 0;
    for command in unquoted.split(['|', '&', ';']) {
        let words: Vec<_> = command.split_whitespace().skip_while(|word| *word == "$" || word.contains('=')).collect();
        match words.as_slice() {
            ["make", rest @ ..] => check_make(rest)?,
            ["cargo" | "scripts/cargo", subcommand, rest @ ..] => check_cargo(subcommand, rest)?,
            ["millpond", subcommand, rest @ ..] => check_options(&output(millpond(), &[subcommand, "--help"])?, rest)?,
            [script, ..] if script.starts_with("scripts/") => require(root().join(script).exists(), script)?,
            _ => continue,
        }
        known += 1;
    }
    Ok(known)
}

#[test]
fn the_commands_of_the_book_exist() {
    let (mut known, mut problems) = (0, Vec::new());
    for (page, text) in pages().into_iter().chain(["README.md", "CHANGELOG.md"].map(|name| (name.into(), read(name)))) {
        let blocks = blocks(&page, &text);
        let prose = text.split("```").step_by(2);
        let mut lines: Vec<&str> = prose.flat_map(|prose| prose.split('`').skip(1).step_by(2)).collect();
        lines.extend(text.lines().filter(|line| line.starts_with("$ ") || line.starts_with("    cargo ")));
        for block in blocks.iter().filter(|block| block.kind.starts_with("sh")) {
            lines.extend(block.code.lines());
            if let Err(error) = output("bash", &["-n", "-c", &block.code]) {
                problems.push(format!("{}: {error}", block.place));
            }
        }
        for line in lines {
            match check(line) {
                Ok(count) => known += count,
                Err(error) => problems.push(format!("{page}: `{line}`: {error}")),
            }
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
    assert!(known > 100, "only {known} commands were found");
}

#[test]
fn the_reference_follows_from_the_code() {
    output("python3", &["-B", "scripts/book/reference", "--check", &millpond().to_string_lossy()]).unwrap();
}

#[test]
fn a_misspelled_word_in_a_command_is_reported() {
    // Each command is correct without the `~`.
    for command in [
        "make chaos~",
        "make chaos KILLS~=3",
        "scripts/fuzz~",
        "millpond top~ DIR",
        "true && millpond top DIR --once~",
        "cargo build --release~",
        "cargo add serde~",
        "cargo add millpond~ --path ../millpond/crates/millpond",
        "cargo add millpond --path ../millpond/crates/millpond~",
        "cargo add millpond --path ../millpond/crates/millpond --features s3,tls~",
        "cargo test -p millpond-tests --test docs~",
        "cargo run --example nexmark -- --query~ 5",
        "cargo run -p millpond-gallery -- leaderboard~",
    ] {
        assert_eq!(check(&command.replace('~', "")), Ok(1), "{command}");
        assert!(check(&command.replace('~', "x")).is_err(), "{command}");
    }
}
