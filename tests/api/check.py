"""Compares the public crates' API with each release's, and builds their documentation. See README.md."""

import argparse
import gc
import json
import lzma
import sys
import tomllib
from pathlib import Path

from compare import breaks, new_internals, unexpected
from listing import reachable
from rustdoc import Build
from signatures import Crates

HERE = Path(__file__).resolve().parent
PUBLIC_CRATES = ["quorate", "quorate_client", "quorate_testkit"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", action="store_true", help="record the workspace's version as a release")
    arguments = parser.parse_args()
    # The collector would scan the 80 MB of parsed JSON again and again, and find no garbage.
    gc.disable()
    build = Build(sys.stdin)
    if missing := [crate for crate in PUBLIC_CRATES if crate not in build.members]:
        sys.exit(f"the build does not include {', '.join(missing)}")
    current = reachable(Crates(build.members, build.json), PUBLIC_CRATES)
    if arguments.record:
        path = HERE / "releases" / f"{build.versions[build.members['quorate']]}.json.xz"
        if path.exists():
            sys.exit(f"{path} exists; the listing of a release does not change")
        path.write_bytes(lzma.compress(json.dumps(current, indent=1, sort_keys=True).encode()))
        return

    groups = tomllib.loads((HERE / "known-breaks.toml").read_text())["group"]
    problems = []
    releases = sorted((HERE / "releases").iterdir(), key=lambda path: [int(part) for part in path.name.split(".")[:3]])
    for path in releases:
        release = path.name.removesuffix(".json.xz")
        listing = json.loads(lzma.decompress(path.read_bytes()))
        known = [
            f"{owner}: {member}"
            for group in groups
            if release in group["releases"]
            for owner, members in group["breaks"].items()
            for member in members
        ]
        problems += [f"{release}: {problem}" for problem in unexpected(breaks(listing, current), known)]
        print(f"{release}: {len(listing['items'])} modules, types and traits; {len(known)} known breaks")
        if path == releases[-1]:
            for item, way in sorted(new_internals(listing, current).items()):
                problems.append(f"{item} is internal, and has become reachable through {way}; hide it, or re-export it")
    if problems:
        sys.exit("\n".join([*problems, "The API differs from a release's. See tests/api/README.md."]))
    for crate in PUBLIC_CRATES:
        build.html(crate)


if __name__ == "__main__":
    main()
