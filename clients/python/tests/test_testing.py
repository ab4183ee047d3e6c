"""A handler in a unit test."""

import asyncio

import pytest

from quorate_worker import HandlerTest


def test_each_step_waits_for_the_handler():
    steps = []

    async def handler(copy):
        steps.append((copy.key, copy.payload, copy.weight))
        item = await copy.ownership()
        steps.append(item.token)
        item.ready()
        try:
            await asyncio.Future()
        finally:
            steps.append("stopped")

    async def main():
        test = HandlerTest("k", b"p", 3, handler)
        await test.prepared()
        assert steps == [("k", b"p", 3)]
        with pytest.raises(RuntimeError, match="not been promoted"):
            await test.ready()
        test.promote(7)
        await test.ready()
        assert steps[1:] == [7]
        with pytest.raises(ValueError, match="only once"):
            test.promote(8)
        await test.stop()
        assert steps[1:] == [7, "stopped"]

    asyncio.run(asyncio.wait_for(main(), 60))


@pytest.mark.parametrize("loop_iterations", range(4))
def test_a_failure_ends_every_wait_whenever_the_promotion_comes(loop_iterations):
    starts = []

    async def handler(copy):
        starts.append(copy.key)
        raise OSError("no store")

    async def main():
        test = HandlerTest("k", b"", 1, handler)
        for _ in range(loop_iterations):
            await asyncio.sleep(0)
        test.promote(7)
        assert "no store" in await test.failed()
        for wait in test.prepared, test.ready, test.stop:
            with pytest.raises(RuntimeError, match="no store"):
                await wait()
        assert starts == ["k"]

    asyncio.run(asyncio.wait_for(main(), 60))
