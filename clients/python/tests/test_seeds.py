"""The examples that the Rust and Go clients test too."""

from pathlib import Path

import pytest

from quorate_worker.seeds import parse_seeds

TABLE = Path(__file__).parents[3] / "crates/client/tests/seeds.txt"
EXAMPLES = [line.split("|") for line in TABLE.read_text().splitlines() if "|" in line]
assert EXAMPLES


@pytest.mark.parametrize(("transport", "seed", "addresses"), EXAMPLES)
def test_seeds_are_read_as_in_the_other_clients(transport, seed, addresses):
    seed = seed.replace("\\n", "\n")
    for seeds in (seed, [seed]):
        if addresses == "invalid":
            with pytest.raises(ValueError, match="seed"):
                parse_seeds(seeds, transport == "tls")
        else:
            assert parse_seeds(seeds, transport == "tls") == addresses.split()
