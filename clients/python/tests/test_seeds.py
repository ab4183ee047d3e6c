"""The examples that the Rust and Go clients test too."""

import asyncio
from pathlib import Path

import pytest

from quorate_worker.seed_vote import SeedVote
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


VOTES = [line.split("|") for line in TABLE.with_name("seed_votes.txt").read_text().splitlines() if "|" in line]
assert VOTES


@pytest.mark.parametrize(("seeds", "events", "result"), VOTES)
def test_seeds_choose_a_cluster_as_in_the_other_clients(seeds, events, result):
    vote = SeedVote(seeds)
    for event in events.split():
        if event == "wait":
            vote.end_wait()
        else:
            vote.record(event[0], event[2:].lstrip("0").encode())
    assert ("overruled" if vote.is_overruled else vote.chosen.decode() or "none") == result


def test_the_first_seed_waits_for_the_others():
    async def run():
        vote = SeedVote("abc")
        votes = [vote.admit("a", b"theirs"), vote.admit("b", b"ours"), vote.admit("c", b"ours")]
        first, *others = await asyncio.gather(*votes, return_exceptions=True)
        assert "belongs to another cluster" in str(first)
        assert others == [None, None]

        # Silent seeds only delay the start.
        await SeedVote("abc").admit("a", b"ours")

    asyncio.run(run())
