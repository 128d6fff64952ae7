//! With the feature `disk`, builds the library that is preloaded into processes (`preload/`), with the C compiler that
//! RocksDB needs anyway.
//!
//! It needs a build script because cargo does not build a dynamic library for a crate that only loads it. It is written
//! in C because a library that replaces libc functions must not use them, as Rust's `std` does.

fn main() {
    println!("cargo::rerun-if-changed=preload");
    println!("cargo::rerun-if-changed=build.rs");
    #[cfg(feature = "disk")]
    build_library();
}

#[cfg(feature = "disk")]
fn build_library() {
    use std::path::PathBuf;
    use std::{env, fs};

    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets this variable")).join("libmillpond_disk.so");
    println!("cargo::rustc-env=MILLPOND_DISK_LIBRARY={}", out.display());
    // Other systems do not support this, and `Disk::under` returns an error there.
    if env::var("CARGO_CFG_TARGET_OS").as_deref() != Ok("linux") {
        return;
    }
    let sources = fs::read_dir("preload").expect("the folder `preload`").map(|entry| entry.expect("an entry").path());
    let sources = sources.filter(|path| path.extension().is_some_and(|ending| ending == "c"));
    let mut build = cc::Build::new();
    build.std("gnu23").opt_level(2).pic(true).warnings(true).extra_warnings(true).debug(false);
    // Fortified functions would be additional names for the same calls.
    for flag in ["-fvisibility=hidden", "-U_FORTIFY_SOURCE"] {
        build.flag(flag);
    }
    let mut compiler = build.get_compiler().to_command();
    let status = compiler.arg("-shared").args(sources).arg("-o").arg(&out).args(["-ldl", "-lpthread"]).status();
    assert!(status.is_ok_and(|status| status.success()), "the C compiler cannot build the library in `preload/`");
}
