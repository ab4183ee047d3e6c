import asyncio
import signal
import sys

from quorate_worker import Item, LeaderChannel, PoolWorker
from scheduler_pb2 import ClaimRequest, FinishRequest
from scheduler_pb2_grpc import SchedulerStub


async def main() -> None:
    async def run_shard(shard: Item) -> None:
        while True:
            while (job := await scheduler.Claim(ClaimRequest(shard=shard.key, token=shard.token))).id:
                print(f"shard {shard.key} runs {job.payload}", flush=True)
                await scheduler.Finish(FinishRequest(id=job.id, token=shard.token))
            await asyncio.sleep(0.5)
    async with LeaderChannel.from_env(request_ids=True) as channel:
        scheduler = SchedulerStub(channel)
        worker = PoolWorker(channel, "shards", sys.argv[1], stop_timeout=3)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, worker.drain, 20)
        await worker.run(run_shard)
asyncio.run(main())
