"""Tests the comparison on two releases of a small workspace, in which each case is a module."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from compare_items import COMPATIBLE, RELEASED, breaks, record
from rustdoc_items import Listing, Workspace

HERE = Path(__file__).resolve().parent
RUSTDOC = str(HERE.parent / "rustdoc")

# The released code, the changed code, and a part of the report.
BREAKING = {
    "removed_type": ("pub enum E {}", "", "E is gone"),
    "hidden_item": ("#[doc(hidden)] pub mod m { pub fn f() {} }", "#[doc(hidden)] pub mod m {}", "m::f is gone"),
    "lost_parameter": ("pub fn f(a: u8, b: u8) {}", "pub fn f(a: u8) {}", "lost `fn (u8, u8)`"),
    "parameter_type": ("pub fn f(a: Vec<(u8, u8)>) {}", "pub fn f(a: Vec<(u8, Box<dyn Fn() -> u8>)>) {}", "f lost"),
    "namesake_type": ("pub fn f(a: std::io::Error) {}", "pub fn f(a: std::fmt::Error) {}", "f lost"),
    "return_type": ("pub fn f() -> u8 { 0 }", "pub fn f() -> i8 { 0 }", "lost `fn () -> u8`"),
    "new_bound": ("pub fn f<T>(a: T) {}", "pub fn f<T: Send>(a: T) {}", "f lost"),
    "now_async": ("pub fn f() {}", "pub async fn f() {}", "gained `async fn ()`"),
    "not_const": ("pub const fn f() {}", "pub fn f() {}", "lost `const fn"),
    "receiver": ("pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { pub fn f(&mut self) {} }", "fn f(self"),
    "private_method": ("pub struct S; impl S { pub fn f() {} }", "pub struct S; impl S { fn f() {} }", "fn f()"),
    "required_method": ("pub trait T {}", "pub trait T { fn f(&self); }", "requires `f`"),
    "required_type": ("pub trait T {}", "pub trait T { type A; }", "requires `A`"),
    "lost_default": ("pub trait T { fn f() {} }", "pub trait T { fn f(); }", "requires `f`"),
    "supertrait": ("pub trait T {}", "pub trait T: Send {}", "no supertraits"),
    "not_dyn": ("pub trait T {}", "pub trait T { fn f<A>(&self) {} }", "use as dyn"),
    "new_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }", "exactly the fields {a}"),
    "private_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }", "exactly the fields {a}"),
    "field_type": ("pub struct S(pub u8, u8);", "pub struct S(pub i8, u8);", "field 0: u8"),
    "new_variant": ("pub enum E { A }", "pub enum E { A, B }", "exactly the variants A"),
    "variant_field": ("#[non_exhaustive] pub enum E { A(u8) }", "#[non_exhaustive] pub enum E { A(u8, bool) }", "variant A with"),
    "not_exhaustive": ("pub struct S;", "#[non_exhaustive] pub struct S;", "no fields"),
    "lost_derive": ("#[derive(Clone)] pub struct S;", "pub struct S;", "Clone"),
    "lost_blanket": ("pub trait T {} impl<A> T for A {}", "pub trait T {}", "T for A"),
    "not_send": ("pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);", "Send"),
    "alias": ("pub type A = u8;", "pub type A = i8;", "A lost"),
    "constant": ("pub const C: [u8; 1] = [0];", "pub const C: [u8; 2] = [0, 0];", "[u8; 1]"),
    "lost_export": ("pub mod m { pub struct S; } pub use m::S;", "pub mod m { pub struct S; }", "lost_export::S is gone"),
    "lost_glob": ("pub use base::rows::*;", "", "Row is gone"),
    "lost_private_glob": ("mod m { pub struct S; } pub use m::*;", "", "S is gone"),
    "lost_crate": ("pub use base;", "pub mod base {}", "base::rows is gone"),
    "copied_type": ("pub use base::rows::Row;", "pub struct Row;", "no longer the same type"),
    "foreign_export": ("pub use std::io::Error;", "pub use std::fmt::Error;", "re-export of"),
}

# The released code and the changed code.
HARMLESS = {
    "new_items": ("pub struct S;", "#[derive(Clone)] pub struct S; impl S { pub fn f() {} } pub trait T { fn f(); }"),
    "private_items": ("fn f() {} mod m { pub struct S; }", ""),
    "parameter_name": ("pub fn f(a: u8) {}", "pub const fn f(b: u8) {}"),
    "defaults": ("pub trait T { fn f(&self); }", "pub trait T { fn f(&self) {} fn g(&self) {} }"),
    "open_struct": ("pub struct S { a: u8 }", "pub struct S { b: i8, pub c: u8 }"),
    "open_enum": ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
    "field_order": ("pub struct S { pub a: u8, pub b: u8 }", "pub struct S { pub b: u8, pub a: u8 }"),
    "where_clause": ("pub fn f<T: Send + Sync>(a: T) {}", "pub fn f<T>(a: T) where T: Sync + Send {}"),
    "self_type": ("pub struct S; impl S { pub fn f(a: S) {} }", "pub struct S; impl S { pub fn f(a: Self) {} }"),
    "new_alias": ("pub fn f(a: Result<u8, i8>) {}", "pub type R<T, E = i8> = Result<T, E>; pub fn f(a: R<u8>) {}"),
    "renamed": ("pub struct S; pub fn f(a: S) {}", "mod m { pub struct R; } pub use m::R as S; pub fn f(a: S) {}"),
    "other_crate": ("pub struct Row; pub fn f(a: Row) {}", "pub use base::rows::*; pub fn f(a: Row) {}"),
    "nested_globs": ("pub struct S;", "mod a { mod b { mod c { pub struct S; } pub use c::*; } pub use b::*; } pub use a::*;"),
    "cycle": ("pub mod m {}", "pub mod m { pub use super::*; } pub use m::*;"),
}


def release(root: Path, modules: dict[str, str]) -> Listing:
    """Writes and documents a workspace. Its crate `tests` has no JSON, so the command fails unless it leaves that crate out."""
    sources = {
        "base": "pub mod rows { pub struct Row; }",
        "cases": "\n".join(f"pub mod {name} {{ {code} }}" for name, code in modules.items()),
        "tests": "",
    }
    for name, source in sources.items():
        (root / name / "src").mkdir(parents=True)
        (root / name / "src/lib.rs").write_text(source)
        (root / name / "Cargo.toml").write_text(f"[package]\nname = '{name}'\nedition = '2024'\n")
    (root / "Cargo.toml").write_text(f"[workspace]\nresolver = '3'\nmembers = {list(sources)}\n")
    for name, command in [
        ("base", ["rustc", "--emit=metadata"]),
        ("base", [RUSTDOC]),
        ("cases", [RUSTDOC, "--extern=base=libbase.rmeta"]),
    ]:
        subprocess.check_call([*command, "--edition=2024", "--crate-type=lib", f"--crate-name={name}", f"{name}/src/lib.rs"], cwd=root)
    return Workspace(sorted(root.glob("doc/*.json"))).listing()


class Comparison(unittest.TestCase):
    root: Path
    old: Listing
    new: Listing

    @classmethod
    def setUpClass(cls) -> None:
        folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(folder.cleanup)
        cases: dict[str, tuple[str, ...]] = {**BREAKING, **HARMLESS}
        cls.root = Path(folder.name, "new")
        cls.old = release(Path(folder.name, "old"), {name: case[0] for name, case in cases.items()})
        cls.new = release(cls.root, {name: case[1] for name, case in cases.items()})

    def test_each_break_is_reported(self) -> None:
        found = breaks(self.old, self.new)
        for name, (_, _, expected) in BREAKING.items():
            with self.subTest(name):
                self.assertIn(expected, "\n".join(line for line in found if line.startswith(f"cases::{name}::")))

    def test_nothing_else_is_reported(self) -> None:
        self.assertEqual([line for line in breaks(self.old, self.new) if line.split("::")[1] not in BREAKING], [])

    def test_a_removed_crate_is_reported_once(self) -> None:
        self.assertEqual(breaks(self.old, Workspace([self.root / "doc/base.json"]).listing()), ["cases is gone"])

    def test_a_derive_macro_keeps_its_attributes(self) -> None:
        def listing(attributes: str) -> Listing:
            source = f"use proc_macro::TokenStream as T; #[proc_macro_derive(D, attributes({attributes}))] pub fn d(t: T) -> T {{ t }}"
            (self.root / "macros.rs").write_text(source)
            options = ["--edition=2024", "--crate-type=proc-macro", "--extern=proc_macro"]
            subprocess.check_call([RUSTDOC, *options, "macros.rs"], cwd=self.root)
            return Workspace([self.root / "doc/macros.json"]).listing()

        self.assertEqual(breaks(listing("a, b"), listing("a")), ["macros::D lost `attribute b`"])

    def command(self, *options: str, status: int) -> str:
        command = [sys.executable, "-B", str(HERE / "compare_items.py"), "doc", *options]
        result = subprocess.run(command, cwd=self.root, capture_output=True, text=True)
        self.assertEqual(result.returncode, status, result.stderr)
        return result.stdout

    def test_the_command_fails_until_its_advice_is_followed(self) -> None:
        compatible = self.root / COMPATIBLE
        compatible.parent.mkdir(parents=True)
        compatible.write_text("")
        record(self.old, self.root / RELEASED)
        report = self.command("--record", status=1)
        self.assertEqual(self.command(status=1), report)
        compatible.write_text(f"# The reason.\n{report}")
        self.command("--record", status=0)
        self.assertEqual(self.command(status=1), report)
        compatible.write_text("")
        self.command(status=0)


if __name__ == "__main__":
    unittest.main()
