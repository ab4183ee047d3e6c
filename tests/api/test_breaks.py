"""Runs the real rustdoc on two versions of two small crates. Each case is a module in both crates."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from compare import breaks, unexpected
from listing import documented
from rustdoc import JSON_FLAGS, Build, read_json
from signatures import Crates

# What the public crate does with the case's module in the inner crate.
EXPORTED = "pub use here::*;"
RETURNED = "pub fn get() -> Option<here::A> { None }"

# `«old¦new»` marks a change. The last column is the expected break, or None if the change is compatible.
CASES = [
    (EXPORTED, "«pub¦» fn f() {}", "fn f"),
    (EXPORTED, "pub mod «a¦b» {}", "mod a"),
    (EXPORTED, "pub struct «A¦B» {}", "type A"),
    (EXPORTED, "pub struct A; impl A { «¦#[doc(hidden)]» pub fn f(&self) {} }", "fn f"),
    (EXPORTED, "mod m { pub struct A {} } «¦#[doc(hidden)]» pub use m::A;", "type A"),
    (EXPORTED, "pub const C: «u8¦u16» = 0;", "const C"),
    (EXPORTED, "pub fn f(«¦a: u8») {}", "fn f"),
    (EXPORTED, "pub fn f(a: &«¦mut» u8) {}", "fn f"),
    (EXPORTED, "pub fn f(a: &«¦'static» str) {}", "fn f"),
    (EXPORTED, "pub fn f(a: &dyn Fn(«u8¦i8»)) {}", "fn f"),
    (EXPORTED, "pub «¦async» fn f() {}", "fn f"),
    (EXPORTED, "pub «¦unsafe» fn f() {}", "fn f"),
    (EXPORTED, "pub «const¦» fn f() {}", "const fn f"),
    (EXPORTED, "pub fn f<T>(a: T) «¦where T: Send» {}", "fn f"),
    (EXPORTED, "pub fn f() -> impl Sized «+ Send¦» {}", "fn f"),
    (EXPORTED, "pub fn f(a: &u8) -> impl Sized «+ use<>¦» {}", "fn f"),
    (EXPORTED, "pub fn f() -> impl Iterator<Item = «u8¦i8»> { 0..1 }", "fn f"),
    (EXPORTED, "pub struct A { pub a: u8, «¦pub b: u8» }", "all fields"),
    (EXPORTED, "pub struct A { pub a: u8, «¦b: u8» }", "all fields"),
    (EXPORTED, "«¦#[non_exhaustive]» pub struct A {}", "all fields"),
    (EXPORTED, "«pub struct A(pub u8);¦pub struct B(pub u8); pub type A = B;»", "constructor A"),
    (EXPORTED, "pub struct A«(u8)¦<'a>(&'a u8)»;", "declaration"),
    (EXPORTED, "pub enum A { X, «¦Y» }", "all variants"),
    (EXPORTED, "«¦#[non_exhaustive]» pub enum A { X }", "all variants"),
    (EXPORTED, "pub enum A { X { a: u8, «¦b: u8» } }", "variant X, all fields"),
    (EXPORTED, "pub enum A { X = «1¦2» }", "variant X"),
    (EXPORTED, "pub trait A { «¦fn f(&self);» }", "required items"),
    (EXPORTED, "pub trait A { fn f(&self) «{}¦;» }", "required items"),
    (EXPORTED, "pub trait A «¦: Send» {}", "supertraits"),
    (EXPORTED, "pub trait A { «¦fn f<T>(&self) {}» }", "dyn compatibility"),
    (EXPORTED, "pub trait A {} «impl A for u8 {}¦»", "impl inner::A"),
    (EXPORTED, "pub «async fn f()¦fn f() -> std::pin::Pin<Box<dyn Future<Output = ()>>>» { todo!() }", "fn f"),
    (EXPORTED, "pub «struct A(u8);¦enum A { X }»", "declaration"),
    ("pub type B = here::A;", "pub enum A { X, «¦Y» }", "all variants"),
    (EXPORTED, "pub struct A { pub «a¦b»: u8, c: u8 }", "field a"),
    (EXPORTED, "pub struct A(«pub¦pub(crate)» u8, u8);", "field 0"),
    (EXPORTED, "pub struct A(pub B); type B = «u8¦i8»;", "field 0"),
    (EXPORTED, "pub struct A(pub B, pub «B¦C»); pub struct B; pub struct C;", "field 1"),
    (EXPORTED, "#[non_exhaustive] pub enum A { X, «Y(u8)¦» }", "variant Y"),
    (EXPORTED, "pub enum A { X(«u8¦i8») }", "variant X, field 0"),
    (EXPORTED, "pub struct A; impl A { pub fn f(«self¦a: Self») {} }", "fn f"),
    (EXPORTED, "«#[derive(Clone)]¦» pub struct A;", "impl core::Clone"),
    (EXPORTED, "pub struct A(«u8¦std::sync::MutexGuard<'static, u8>»);", "impl core::Send"),
    (EXPORTED, "pub struct A; impl Iterator for A { type Item = «u8¦i8»; fn next(&mut self) -> Option<«u8¦i8»> { None } }", "impl core::Iterator: type Item"),
    (EXPORTED, "«¦pub fn f() {}»", None),
    (EXPORTED, "pub «¦const» fn f(«a¦b»: u8) {}", None),
    (EXPORTED, "pub fn f«<T: Send>(a: T)¦<U>(a: U) where U: Send» {}", None),
    (EXPORTED, "pub type R<T, E = u8> = Result<T, E>; pub fn f(a: «R<i8>¦Result<i8, u8>») {}", None),
    (EXPORTED, "pub struct «A¦B»<T> { pub a: T } «¦pub type A<T> = B<T>;»", None),
    (EXPORTED, "«pub struct A;¦mod m { pub struct B; } pub use m::B as A;»", None),
    (EXPORTED, "pub struct A { a: u8, «¦pub b: u8» }", None),
    (EXPORTED, "#[non_exhaustive] pub enum A { X, «¦Y» }", None),
    (EXPORTED, "pub trait A { fn f(&self) «;¦{} fn g(&self) {}» }", None),
    (EXPORTED, "mod m { pub trait Sealed {} } pub trait A: m::Sealed { «¦fn f(&self);» }", None),
    (EXPORTED, "pub struct A; impl A { pub fn f() -> «A¦Self» { A } «fn private() {}¦» }", None),
    (EXPORTED, "pub struct A(pub m::«B¦C»); mod m { pub struct «B¦C»; }", None),
    (EXPORTED, "pub struct A; impl Drop for A { fn drop(&mut self) { «#[derive(Clone)] struct B;¦» } }", None),
    (EXPORTED, "pub fn f(a: &u8) -> impl Sized «+ use<'_>¦» {}", None),
    (EXPORTED, "pub «async fn f()¦fn f() -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>>» { todo!() }", None),
    (EXPORTED, "«#[doc(hidden)] pub fn f() {}¦»", None),
    (EXPORTED, "«#[deprecated] pub fn f() {}¦»", None),
    ("#[doc(hidden)] pub use here::*;", "«pub¦» fn f() {}", None),
    (RETURNED, "pub struct A { pub «a¦b»: u8 }", None),
]


def version(source, side):
    start, *changes = source.split("«")
    parts = (change.split("»") for change in changes)
    return start + "".join(choices.split("¦")[side] + rest for choices, rest in parts)


def listing(side):
    sources = {"inner": "", "outer": ""}
    for number, (outer, inner, _) in enumerate(CASES):
        sources["inner"] += f"pub mod case{number} {{ {version(inner, side)} }}\n"
        sources["outer"] += f"pub mod case{number} {{ use inner::case{number} as here; {outer} }}\n"
    with tempfile.TemporaryDirectory() as directory:

        def run(program, crate, *flags):
            command = [program, "-", "--edition=2024", "--crate-type=lib", f"--crate-name={crate}", *flags]
            environment = os.environ | {"RUSTC_BOOTSTRAP": "1"}
            subprocess.run([*command, "--out-dir", directory], input=sources[crate].encode(), env=environment, check=True)

        def load(crate):
            run("rustdoc", crate, *JSON_FLAGS, f"--extern=inner={directory}/libinner.rmeta")
            return read_json(Path(directory, f"{crate}.json"))

        run("rustc", "inner", "--emit=metadata", "--cap-lints=allow")
        return documented(Crates(sources, load), ["outer"])


class Breaks(unittest.TestCase):
    def test_each_change_gives_exactly_its_break(self):
        old, new = listing(0), listing(1)
        self.assertEqual(breaks(old, old), {})
        for number, (_, source, expected) in enumerate(CASES):
            with self.subTest(source):
                found = breaks(old | {"roots": [f"outer::case{number}"]}, new)
                self.assertEqual([name.split(": ", 1)[1] for name in found], [expected] if expected else [])

    def test_the_known_breaks_must_be_exact(self):
        self.assertEqual(unexpected({"A: fn f": "removed"}, ["A: fn f"]), [])
        self.assertEqual(
            unexpected({"A: fn f": "removed"}, ["A: fn g"]),
            ["A: fn f: removed", "A: fn g: not a break; remove it from the known breaks"],
        )

    def test_a_failed_or_missing_build_is_rejected(self):
        for messages in ([], ['{"reason": "build-finished", "success": false}']):
            with self.assertRaisesRegex(SystemExit, "successful"):
                Build(messages)
