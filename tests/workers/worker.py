"""The Python worker. README.md describes its arguments and output."""

import asyncio
import contextlib
import multiprocessing
import os
import signal
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from quorate_worker import LeaderChannel, PoolWorker


async def handle(item):
    payload = item.payload.decode()
    print("start", item.key, item.token, payload, flush=True)
    try:
        if payload in ("fail", "panic") or "broken" in sys.argv[5:]:
            raise RuntimeError(f"cannot run {item.key}")
        if payload == "garbled":
            raise RuntimeError(f"cannot run {item.key}\udcff")
        if payload == "return":
            return
        if payload == "fork":
            child = multiprocessing.get_context(payload).Process()
            child.start()
            child.kill()
        if payload == "spawn":
            item.loading()
            with ProcessPoolExecutor(1, multiprocessing.get_context(payload)) as processes:
                await asyncio.wrap_future(processes.submit(abs, 1))
        while payload == "load":
            item.loading()
            await asyncio.sleep(0.1)
        if payload != "silent":
            item.ready()
        if payload == "echo":
            await echo(item)
        if "unstable" in sys.argv[5:] and not Path(os.environ["REPAIRED"]).exists():
            await asyncio.sleep(2)
            raise TimeoutError(f"cannot run {item.key}")
        await asyncio.Future()
    finally:
        if payload == "echo":
            item.report(b"last")
        if payload == "stuck":
            await asyncio.to_thread(time.sleep, 3600)
        if payload == "linger":
            # A run that has failed by itself can still be cancelled here.
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(0.5)
        print("stop", item.key, item.token, flush=True)


async def echo(item):
    value = item.value
    while True:
        try:
            item.report(value)
        except ValueError:
            item.report(b"refused")
        value = await item.next_value(value)


async def prepare(copy):
    print("prepare", copy.key, 0, copy.payload.decode(), flush=True)
    try:
        while os.path.exists(os.environ.get("LOADS_WHILE", "")):
            copy.loading()
            await asyncio.sleep(0.02)
        if copy.payload == b"fail-early":
            raise RuntimeError(f"cannot prepare {copy.key}")
        if copy.payload != b"return-early":
            print("prepared", copy.key, 0, flush=True)
            await handle(await copy.ownership())
    finally:
        print("discard", copy.key, 0, flush=True)


def stay_busy():
    time.sleep(0.005)
    asyncio.get_running_loop().call_soon(stay_busy)


async def work(pool, name, ttl_ms, mode):
    timeout = 1 if "stop-timeout" in sys.argv[5:] else None
    async with LeaderChannel.from_env() as channel:
        options = {"stop_timeout": timeout, "zone": os.environ.get("ZONE", ""), "ttl": int(ttl_ms) / 1000}
        if "KIND" in os.environ:
            options["labels"] = {"kind": os.environ["KIND"]}
        worker = PoolWorker(channel, pool, name, allow_overlap=mode == "overlap", **options)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, worker.drain)
        asyncio.get_running_loop().add_signal_handler(signal.SIGINT, asyncio.current_task().cancel)
        with contextlib.suppress(asyncio.CancelledError):
            await (worker.run_prepared(prepare) if "prepares" in sys.argv[5:] else worker.run(handle))


async def main(pool, names, ttl_ms, mode):
    if "busy" in sys.argv[5:]:
        stay_busy()
    await asyncio.gather(*(work(pool, name, ttl_ms, mode) for name in names.split(",")))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:5]))
