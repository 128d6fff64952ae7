"""Runs scripts/semver on a small workspace: each kind of break fails it, and compatible changes pass."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

# Each case is a module: its released source, a part of that, and what replaces the part.
BREAKS = {
    "removed_function": ("pub fn f() {}", "pub fn f() {}", ""),
    "renamed_method": ("pub struct S; impl S { pub fn a(&self) {} }", "fn a", "fn b"),
    "dropped_export": ("pub use base::{One, Two};", ", Two", ""),
    "dropped_glob": ("pub use base::*;", "*", "One"),
    "dropped_std_export": ("pub use std::time::{Duration, Instant};", ", Instant", ""),
    "other_export": ("pub use base::One as S;", "One", "Two"),
    "shadowed_glob": ("pub use base::*;", ";", "; pub struct One;"),
    "parameter": ("pub fn f(_: u32) {}", "u32", "u64"),
    "returned": ("pub fn f() -> Option<std::io::Error> { None }", "io::", "fmt::"),
    "receiver": ("pub struct S; impl S { pub fn f(&self) {} }", "&self", "&mut self"),
    "closure": ("pub fn f(_: impl Fn(u8)) {}", "u8", "&u8"),
    "bound": ("pub fn f<T: Clone>(_: T) {}", "Clone", "Clone + Send"),
    "bound_of_block": ("pub struct S<T>(T); impl<T> S<T> { pub fn f() {} }", "impl<T>", "impl<T: Send>"),
    "sized": ("pub fn f<T: ?Sized>(_: &T) {}", ": ?Sized", ""),
    "not_const": ("pub const fn f() {}", "const", ""),
    "constant": ("pub const C: u8 = 1;", "u8", "u16"),
    "alias": ("pub type A = u8;", "u8", "u16"),
    "method_of_alias": ("pub struct S<T>(T); pub type A = S<u8>; impl A { pub fn f() {} }", "pub fn", "fn"),
    "derived": ("#[derive(Clone, Debug)] pub struct S;", "Clone, ", ""),
    "not_send": ("pub struct S(std::sync::Arc<u8>);", "sync::Arc", "rc::Rc"),
    "conversion": ("pub struct S; impl From<S> for u8 { fn from(_: S) -> u8 { 0 } }", "u8", "u16"),
    "blanket": ("pub trait A {} impl<T: Clone> A for T {}", "Clone", "Copy"),
    "associated": ("pub trait A { type B; } impl A for base::One { type B = u8; }", "u8", "u16"),
    "required_method": ("pub trait A {}", "{}", "{ #[doc(hidden)] fn f(&self); }"),
    "lost_default": ("pub trait A { fn f(&self) {} }", "{}", ";"),
    "supertrait": ("pub trait A {}", "A", "A: Send"),
    "not_dyn": ("pub trait A {}", "{}", "{ fn f<T>(&self) {} }"),
    "fewer_bounds_in_trait": ("pub trait A { fn f<T: Send>(); }", ": Send", ""),
    "field": ("pub struct S { pub a: u8 }", "u8", "u8, pub b: u8"),
    "private_field": ("pub struct S { pub a: u8 }", "u8", "u8, b: u8"),
    "type_of_field": ("pub struct S(pub u8, bool);", "u8", "u16"),
    "variant": ("pub enum E { A }", "A", "A, B"),
    "field_of_variant": ("#[non_exhaustive] pub enum E { A(u8) }", "u8", "u8, u8"),
    "non_exhaustive": ("pub enum E { A }", "pub", "#[non_exhaustive] pub"),
    "forwarder": ("#[deprecated] #[doc(hidden)] pub fn f() {}", "pub", ""),
}
COMPATIBLE = {
    "added": ("pub struct S;", "pub struct S;", "#[derive(Clone)] pub struct S; impl S { pub fn f() {} }"),
    "moved": ("mod old { pub struct S; } pub use old::S; pub fn f(_: old::S) {}", "old", "new"),
    "moved_behind_glob": ("pub fn f() {}", "pub fn f() {}", "mod a { pub fn f() {} } pub use a::*;"),
    "second_name": ("pub struct Long; pub fn f(_: Long) {}", "struct Long;", "struct S; pub use S as Long;"),
    "deprecated": ("pub fn f() {}", "pub", "#[deprecated] #[doc(hidden)] pub"),
    "internal": ("#[doc(hidden)] pub fn f() {}", "pub", ""),
    "internal_bound": ("#[doc(hidden)] pub trait A {} pub fn f<T: A>() {}", "T", "U"),
    "respelled": ("pub fn f<T: Send + Clone>(a: T) {}", "<T: Send + Clone>(a: T)", "<U>(b: U) where U: Clone + Send"),
    "fewer_bounds": ("pub fn f<T: Send + Clone>(_: T) {}", "Send + ", ""),
    "provided_method": ("pub trait A { fn f(&self); }", ";", "{} fn g(&self) {}"),
    "open_enum": ("#[non_exhaustive] pub enum E { A }", "A", "A, B"),
    "open_struct": ("pub struct S { a: u8 }", "u8", "u8, pub b: u8"),
}
PACKAGE = '[package]\nname = "{}"\nversion = "0.1.0"\nedition = "2024"\n'
MANIFEST = PACKAGE.format("top") + '[workspace]\n[dependencies]\nbase.path = "base"\n[features]\n'


def write(root, changed=(), features='default = ["a"]\na = []\nb = []', docs=""):
    modules = (
        f"pub mod {name} {{ {source.replace(old, new) if name in changed else source} }}"
        for name, (source, old, new) in (BREAKS | COMPATIBLE).items()
    )
    (root / "src/lib.rs").write_text("\n".join([docs, "#![allow(unused)]", *modules]))
    (root / "Cargo.toml").write_text(MANIFEST + features)


def semver(root, *arguments):
    variables = {"MILLPOND_NATIVE": "none", "CARGO_TARGET_DIR": str(root / "target"), "RUSTC_WORKSPACE_WRAPPER": ""}
    command = [root / "scripts/semver", *arguments]
    return subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, timeout=300)


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    root = tmp_path_factory.mktemp("workspace")
    shutil.copytree(Path(__file__).parents[1], root / "scripts")
    (root / "src").mkdir()
    (root / "base/src").mkdir(parents=True)
    (root / "base/Cargo.toml").write_text(PACKAGE.format("base"))
    (root / "base/src/lib.rs").write_text("mod inner { pub struct One; pub struct Two; } pub use inner::{One, Two};")
    write(root)
    git = ["git", "-C", root, "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for arguments in ("init --quiet", "add src base", "commit --quiet --message release"):
        subprocess.run(git + arguments.split(), check=True)
    (root / "RELEASED").write_bytes(subprocess.check_output([*git, "rev-parse", "HEAD"]))
    recorded = semver(root, "--record", "main")
    assert recorded.returncode == 0, recorded.stderr
    return root


@pytest.fixture(scope="module")
def reported(root):
    write(root, BREAKS, features="default = []\na = []")
    done = semver(root, "main")
    assert done.returncode == 1 and "would no longer compile" in done.stderr, done.stderr
    return [line.split()[1] for line in done.stderr.splitlines() if line.startswith(("changed:", "removed:"))]


@pytest.mark.parametrize("name", BREAKS)
def test_a_break_is_reported(reported, name):
    assert any(path.startswith(f"top::{name}::") for path in reported)


def test_a_feature_that_is_removed_or_enables_less_is_reported(reported):
    assert [path for path in reported if "/" in path] == ["top/b", "top/default"]


def test_compatible_changes_pass(root):
    assert all(old in source for source, old, _ in COMPATIBLE.values())
    write(root, COMPATIBLE, features='default = ["c"]\na = []\nb = []\nc = ["a"]')
    done = semver(root, "main")
    assert done.returncode == 0, done.stderr


def test_a_warning_of_rustdoc_fails(root):
    write(root, docs="//! See [`Missing`].")
    done = semver(root, "main")
    assert done.returncode == 1 and "unresolved link to `Missing`" in done.stderr


def test_changed_sources_are_not_recorded(root):
    write(root, ["parameter"])
    done = semver(root, "--record", "main")
    assert done.returncode == 1 and "src/lib.rs\nsemver: these sources differ" in done.stderr


def test_the_listing_of_another_commit_is_refused(root, tmp_path):
    copy = shutil.copytree(root, tmp_path / "copy", ignore=shutil.ignore_patterns("target"))
    (copy / "RELEASED").write_text("0" * 40)
    done = semver(copy, "main")
    assert done.returncode == 1 and "does not list the API" in done.stderr


def test_the_listing_of_an_older_release_still_counts(root):
    write(root)
    older = root / "tests/released/0000000"
    older.mkdir()
    (older / "rust-main.txt").write_text("# An older release.\ntop::Gone struct\n")
    done = semver(root, "main")
    shutil.rmtree(older)
    assert done.returncode == 1 and "removed: top::Gone struct" in done.stderr
