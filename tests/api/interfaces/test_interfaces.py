"""Runs each comparison, with its real tools, on two versions of small files.

`«old¦new»` marks a change. Each case ends with a part of the expected report, or None if the change is compatible.
"""

import re
import tempfile
import unittest
from pathlib import Path

import chart_values
import command_line
import go_client
import protos
import python_client
from main import ROOT

PROTOS = [
    ("message «A¦B» {}", "p.A: removed"),
    ("message A { «bool a = 1;¦reserved 1;» }", "bool a = 1"),
    ("message A { bool «a¦b» = 1; }", "bool a = 1"),
    ("message A { bool a = «1¦2»; }", "bool a = 1"),
    ("message A { «int64¦uint64» a = 1; }", "int64 a = 1"),
    ("message A { «M¦A» a = 1; }", ".p.M a = 1"),
    ("message A { «¦repeated» bool a = 1; }", "bool a = 1"),
    ("message A { «optional¦» bool a = 1; }", "optional bool a"),
    ("message A { «¦oneof o {» bool a = 1; «¦}» }", "bool a = 1"),
    ('message A { bool a = 1 «¦[json_name = "b"]»; }', "JSON: a"),
    ("message A { map<string, «bool¦bytes»> a = 1; }", "bool value"),
    ("message A { enum E { X = 0; Y = «1¦2»; } }", "Y = 1"),
    ("enum E { X = 0; «Y = 1;¦» }", "Y = 1"),
    ("service S { «rpc F(M) returns (M);¦» }", "rpc F"),
    ("service S { rpc F(«¦stream» M) returns (M); }", "rpc F"),
    ("service S { rpc F(M) returns («¦stream» M); }", "rpc F"),
    ("service S { «¦rpc F(M) returns (M);» }", None),
    ('option go_package = "«a¦b»";', "go_package"),
    ("message A { «¦oneof n { bool b = 2; }» oneof o { bool a = 1 «¦[deprecated = true]»; } }", None),
    ("enum E { X = 0; «¦Y = 1;» }", None),
    ("«¦message A {} service S { rpc F(A) returns (A); }»", None),
]

# Edits of the real pages, so that these cases also fail if the pages' format changes.
COMMAND_LINE = [
    ("quorate «fork¦split»", "quorate fork: removed"),
    ("quorate leader «transfer¦move»", "quorate leader transfer: removed"),
    ("| `--«plain¦lines»`", "quorate dev: no longer has --plain"),
    ("| `--plain«¦ <BOOL>»`", "quorate dev: no longer has --plain"),
    ("«, `--endpoints`¦»", "quorate status: no longer has --endpoints"),
    ("«, `-w`¦»", "no longer has -w"),
    ("Values: `table`«, `json`¦»", "values: json"),
    ("Environment: `QUORATE_«USER¦LOGIN»`", "QUORATE_USER"),
    ("| `<IDS>«...¦»`", "argument 1 (repeated)"),
    ("«| `[NAME]` |¦»", "no longer has argument 1"),
    ("quorate dev [OPTIONS]«¦ --dir <DIR>»", "now requires --dir"),
    ("quorate dev [OPTIONS]«¦ <--plain|--dir <DIR>>»", "now requires one of"),
    ("--collection <NAME> «[NAME]¦<NAME>»", "now requires argument 1"),
    ("«Takes the [connection flags](#connection-flags).¦»", "quorate status: no longer has --seeds"),
    ("«(configuration.md#settings)¦»", "quorate serve: no longer has the settings"),
    ("| `«data_dir¦dir»`<br>", "settings: no longer has data_dir"),
    ("<br>`--«data-dir¦dir»`", "settings: no longer has --data-dir"),
    ("<br>`QUORATE_«DATA_DIR¦DIR»`", "settings: no longer has QUORATE_DATA_DIR"),
    ("| «¦`--lines`, »`--plain`", None),
    ("«¦| `--new` | New. |\n»| `--plain`", None),
    ("«¦| `new`<br>`--new` | | New. |\n»| `data_dir`", None),
    ("«¦# quorate new\n```text\nquorate new <A>\n```\n#»# quorate fork", None),
    ("Values: `table`«¦, `yaml`»", None),
    ("«<NAME>¦<TITLE>»", None),
    ("quorate worker [OPTIONS]« --kind <KIND>¦»", None),
]

CHART = [
    ('"properties": {"a": {"properties": {"«b¦c»": {}}}}', "values.a.b: removed"),
    ('"items": {"type": "«string¦object»"}', "the type string"),
    ('"$ref": "#/definitions/a", "definitions": {"a": {"type": ["string"«, "integer"¦»]}}', "the type integer"),
    ('"enum": [3«, 5¦»]', "the choice 5"),
    ('«¦"enum": [3]»', "now requires one of"),
    ('"required": [«¦"a"»]', "now requires a"),
    ('"properties": {«¦"a": {"required": ["b"]}»}', None),
    ('"enum": [3«¦, 5»], "type": «"integer"¦["integer", "string"]»', None),
]

# The package exports A.
PYTHON = [
    ("class A:\n def «f¦g»(self): ...", "A.f: Public object was removed"),
    ("class A:\n def «__aenter__¦g»(self): ...", "__aenter__"),
    ("class A:\n def __init__(self): self.«a¦b» = 1", "A.a"),
    ("class A:\n def __init__(self«¦, a»): ...", "added as required"),
    ("class A:\n «async ¦»def f(self): ...", "async"),
    ("class A:\n «@classmethod¦»\n def f(cls): ...", "classmethod"),
    ("class A«(Exception)¦»: ...", "Base class"),
    ("class B:\n def «f¦g»(self): ...\nclass A(B): ...", ".f: Public object was removed"),
    ("class B:\n «a¦b»: int\nclass A:\n def f(self) -> list[B]: ...", "B.a"),
    ("from dataclasses import dataclass\n@dataclass\nclass A:\n «¦b: int = 0»\n a: int = 0", "moved"),
    ("def A(«a¦b»=1): ...", "Parameter was removed"),
    ("def A(a«=1¦»): ...", "now required"),
    ("def A(a=«1¦2»): ...", "default"),
    ("def A(«¦*, »a): ...", "kind"),
    ("def A(a«¦, b=1, *, c=2»): ...", None),
    ("class A:\n def «_f¦g»(self): ...", None),
    ("class A:\n def __init__(self): self.a = «[]¦list()»", None),
    ("class A: ...\nclass «B¦C»: ...", None),
    ("class «B¦C»:\n a: int\ndef A() -> «B¦C»: ...", None),
]

# One module has all cases, because each comparison starts the compiler.
GO = [
    ("func «Removed¦Other»() {}", "Removed"),
    ("func Parameter(«¦int») {}", "Parameter"),
    ("type Field struct { A «int¦string» }", "Field.A"),
    ("type Method struct{}; func (Method) «F¦G»() {}", "Method.F"),
    ("type Interface interface { E(); «¦F()» }", "Interface.F"),
    ("type Comparable struct { «¦a []int» }", "Comparable"),
    ("type returned struct { «A¦B» int }; func Get() returned { return returned{} }", "returned.A"),
    ("«¦func Added() {}»", None),
    ("type Grown struct { «¦A int» }«¦; func (Grown) F() {}»", None),
    ("func «private¦renamed»() {}", None),
]


def version(text, side):
    return re.sub("«(.*?)¦(.*?)»", lambda change: change[side], text, flags=re.DOTALL)


def breaks(interface, files, path=""):
    with tempfile.TemporaryDirectory() as old, tempfile.TemporaryDirectory() as new:
        for side, directory in enumerate((old, new), start=1):
            for name, text in files.items():
                file = Path(directory, version(name, side))
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(version(text, side))
        return interface.breaks(Path(old, path), Path(new, path))


class Interfaces(unittest.TestCase):
    def check(self, interface, cases, files, path=""):
        for case, expected in cases:
            with self.subTest(case):
                found = breaks(interface, files(case), path)
                if expected:
                    self.assertIn(expected, "\n".join(found))
                else:
                    self.assertEqual(found, [])

    def test_protos(self):
        header = 'syntax = "proto3"; package p; message M {}'
        self.check(protos, PROTOS, lambda case: {"a.proto": header + case})
        self.check(protos, [("«a¦b».proto", "a.proto: p.M: removed")], lambda name: {name: header})

    def test_command_line(self):
        pages = {name: (ROOT / "docs/reference" / name).read_text() for name in ("cli.md", "configuration.md")}

        def edited(case):
            files = {name: text.replace(version(case, 1), case) for name, text in pages.items()}
            self.assertTrue(files != pages, "the pages do not have this text")
            return files

        self.check(command_line, COMMAND_LINE, edited)

    def test_chart_values(self):
        self.check(chart_values, CHART, lambda case: {"schema": f"{{{case}}}"}, "schema")

    def test_python_client(self):
        # The module's name is private, so every case also changes it.
        init = "from .«a¦b» import A\n__all__ = ['A']"
        self.check(python_client, PYTHON, lambda case: {"p/__init__.py": init, "p/«a¦b».py": case}, "p")
        exports = [("«A¦C» = B = 1; __all__ = [«'A', ¦»'B']", "p.A"), ("A = B = 1; __all__ = [«'A', ¦»'B']", "p.A")]
        exports += [("A = B = 1; __all__ = [«¦'A', »'B']", None)]
        exports += [("def f[T](a: T) -> T: ...\n__all__ = ['f']", None)]
        self.check(python_client, exports, lambda case: {"p/__init__.py": case}, "p")

    def test_go_client(self):
        files = {
            "go.mod": "module p\ngo 1.27",
            "p.go": "\n".join(["package p", *(case for case, _ in GO)]),
            "internal/a/a.go": "package a; func «F¦G»() {}",
        }
        self.assertCountEqual([line.split(":")[0] for line in breaks(go_client, files)], [name for _, name in GO if name])
        self.assertEqual(breaks(go_client, {"go.mod": "module «p¦q»"}), ["the module p is now q"])
