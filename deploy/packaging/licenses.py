"""Prints the licences of the third-party crates in the binary, which most of them require a binary distribution to include.

Usage: licenses.py TARGET_TRIPLE
"""

import json
import subprocess
import sys
from pathlib import Path

PREFIXES = ("LICENSE", "LICENCE", "COPYING", "NOTICE")


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked", "--quiet"], text=True)


def main() -> None:
    tree = cargo("tree", "-p", "quorate-cli", "--target", sys.argv[1], "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    crates_by_text: dict[str, list[str]] = {}
    print("Quorate contains these Rust crates, unchanged. Their sources are in Rust's public crate registry.\n")
    for package in json.loads(cargo("metadata", "--format-version", "1"))["packages"]:
        if package["source"] is None or (package["name"], f"v{package['version']}") not in linked:
            continue
        crate = f"{package['name']} {package['version']}"
        print(f"{crate}: {package['license']}")
        for file in sorted(Path(package["manifest_path"]).parent.rglob("*")):
            if file.name.upper().startswith(PREFIXES) and file.is_file():
                crates_by_text.setdefault(file.read_text(errors="replace").strip(), []).append(crate)
    for text, crates in crates_by_text.items():
        print(f"\n{'=' * 80}\n{', '.join(dict.fromkeys(crates))}\n\n{text}")


if __name__ == "__main__":
    main()
