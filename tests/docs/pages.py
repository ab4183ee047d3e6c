"""Reads the repository's Markdown files and checks their links."""

import os
import re
import subprocess
from collections import Counter
from pathlib import Path
from urllib.parse import unquote

CODE_BLOCK = re.compile(r"^ *```(?P<language>\S*)\n(?P<code>.*?)^ *```$", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"`[^`\n]*`")
HEADING = re.compile(r"^#{1,6} +(.+?) *$", re.MULTILINE)
# An inline link or image, the definition of a reference link, or an HTML attribute.
LINK = re.compile(r'\]\(<?([^)>\s]+)|^ *\[[^\]]+\]: +(\S+)|\b(?:href|src)="([^"]+)"', re.MULTILINE)
ABSOLUTE_URL = re.compile(r"[a-z][a-z0-9+.-]*:")


def find(root: Path) -> list[Path]:
    """Returns all Markdown files outside hidden directories, build output and Python environments."""
    found: list[Path] = []
    for directory, subdirectories, names in os.walk(root):
        if {"CACHEDIR.TAG", "pyvenv.cfg"} & set(names):
            subdirectories.clear()
            continue
        subdirectories[:] = [name for name in subdirectories if name != "target" and not name.startswith(".")]
        found += [Path(directory, name) for name in names if name.endswith(".md")]
    return sorted(found)


def prose(file: Path) -> str:
    """Returns the text with code blocks blanked out, so that line numbers stay the same."""
    return CODE_BLOCK.sub(lambda block: "\n" * block[0].count("\n"), file.read_text())


def anchors(file: Path) -> set[str]:
    """Returns the anchors that GitHub gives the file's headings. A repeated heading gets -1, -2 and so on."""
    titles = [re.sub(r"\]\([^)]*\)", "", title) for title in HEADING.findall(prose(file))]
    slugs = Counter(re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles)
    return {f"{slug}-{n}" if n else slug for slug, count in slugs.items() for n in range(count)}


def link_problem(root: Path, file: Path, link: str) -> str | None:
    """Says what is wrong with a relative link in the file, if anything."""
    path, _, anchor = unquote(link).partition("#")
    target = (file.parent / path).resolve() if path else file
    if not target.is_relative_to(root):
        return "points outside the repository"
    if not target.exists():
        return "does not exist"
    if anchor and (target.suffix != ".md" or anchor not in anchors(target)):
        return "names no heading"
    return None


def broken_links(root: Path, files: list[Path]) -> list[str]:
    """Reports relative links whose file or heading is missing."""
    problems = []
    for file in files:
        text = CODE_SPAN.sub("", prose(file))
        for match in LINK.finditer(text):
            link = match[1] or match[2] or match[3]
            if not ABSOLUTE_URL.match(link) and (problem := link_problem(root, file, link)):
                line = text.count("\n", 0, match.start()) + 1
                problems.append(f"{file.relative_to(root)}:{line}: {link} {problem}")
    return problems


def missing_pages(root: Path) -> list[str]:
    """Reports pages that a message, a comment or a shipped file names, and that do not exist."""
    command = ["git", "grep", "-InoE", r"(tests/)?docs/[A-Za-z/-]+\.md", "--", ":!*.md"]
    mentions = subprocess.check_output(command, cwd=root, text=True).splitlines()
    return [f"{mention} does not exist" for mention in mentions if not (root / mention.rpartition(":")[2]).exists()]
