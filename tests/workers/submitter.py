"""Submits jobs to examples/scheduler until the given file exists, and prints each that was accepted."""

import asyncio
import itertools
import os
import sys

from quorate_worker import LeaderChannel
from scheduler_pb2 import SubmitRequest
from scheduler_pb2_grpc import SchedulerStub


async def main():
    async with LeaderChannel.from_env(request_ids=True) as channel:
        for number in itertools.takewhile(lambda _: not os.path.exists(sys.argv[1]), itertools.count()):
            await SchedulerStub(channel).Submit(SubmitRequest(payload=f"job-python-{number}"), timeout=30)
            print(f"job-python-{number}", flush=True)
            await asyncio.sleep(0.05)


asyncio.run(main())
