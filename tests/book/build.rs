//! Turns each program of the book into a module of one binary. A binary for each would take minutes to build.

mod blocks;

use std::path::Path;
use std::{env, fs};

/// Prefixes of the string literals that a test can replace: addresses, absolute paths and application ids.
const REPLACEABLE: [&str; 8] =
    ["localhost:", "kafka:", "127.0.0.1:", "postgres://", "s3://", "https://", "/var/", "word-count"];

/// Wraps these literals in a call of `replaced`.
fn with_replacements(code: &str) -> String {
    let mut code = code.to_owned();
    for prefix in REPLACEABLE {
        let starts: Vec<usize> = code.rmatch_indices(&format!("\"{prefix}")).map(|(start, _)| start).collect();
        for start in starts {
            let length = code[start + 1..].find('"').expect("the end of the literal");
            code.insert(start + length + 2, ')');
            code.insert_str(start, "crate::replaced(");
        }
    }
    code
}

fn main() {
    println!("cargo::rerun-if-changed=../../docs");
    let pages = blocks::pages(Path::new("../../docs"));
    let programs = pages.iter().flat_map(|(page, text)| blocks::blocks(page, text)).filter(blocks::Block::is_program);
    let (mut modules, mut table) = (String::new(), String::new());
    for program in programs {
        let module = program.place.replace(|c: char| !c.is_alphanumeric(), "_").to_lowercase();
        let code = with_replacements(&program.code).replace("fn main(", "pub(crate) fn main(");
        modules += &format!("mod {module} {{\n{code}}}\n");
        table += &format!("({:?}, || {module}::main().report()),\n", program.place);
    }
    let path = Path::new(&env::var_os("OUT_DIR").expect("cargo sets this variable")).join("programs.rs");
    fs::write(path, format!("{modules}const PROGRAMS: &[(&str, Main)] = &[\n{table}];\n")).expect("a new file");
}
