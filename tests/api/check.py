"""Compares the public crates' API with the last release's, and builds their documentation. See README.md."""

import argparse
import gc
import json
import lzma
import sys
import tomllib
from pathlib import Path

from compare import breaks, unexpected
from listing import documented
from rustdoc import Build
from signatures import Crates

HERE = Path(__file__).resolve().parent
BASELINE = HERE / "baseline.json.xz"
PUBLIC_CRATES = ["quorate", "quorate_client"]
# Its types may gain fields and variants. interfaces/protos.py compares their source.
GENERATED_CRATE = "quorate_api"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", action="store_true", help="record the workspace as the baseline")
    arguments = parser.parse_args()
    # The collector would scan the 80 MB of parsed JSON again and again, and find no garbage.
    gc.disable()
    build = Build(sys.stdin)
    if missing := [crate for crate in PUBLIC_CRATES if crate not in build.members]:
        sys.exit(f"the build does not include {', '.join(missing)}")
    current = documented(Crates(build.members.keys() - {GENERATED_CRATE}, build.json), PUBLIC_CRATES)
    if arguments.record:
        BASELINE.write_bytes(lzma.compress(json.dumps(current, indent=1, sort_keys=True).encode()))
        return

    released = json.loads(lzma.decompress(BASELINE.read_bytes()))
    known = tomllib.loads((HERE / "known-breaks.toml").read_text())["rust"]
    if problems := unexpected(breaks(released, current), known):
        sys.exit("\n".join([*problems, "The API differs from the last release's. See tests/api/README.md."]))
    print(f"compared {len(released['items'])} modules, types and traits; {len(known)} known breaks")
    for crate in PUBLIC_CRATES:
        build.html(crate)


if __name__ == "__main__":
    main()
