"""The limit on the orders that a worker has not read, on a stream without a client library."""

import grpc
import pytest
from quorate.v1.pool_pb2 import JoinPoolRequest
from quorate.v1.pool_pb2_grpc import PoolsStub
from quorate_worker import Pool
from replicas import block_on


def join(cluster, window):
    return PoolsStub(cluster.channel).JoinPool(metadata=[("quorate-order-window", window)])


def test_a_keepalive_waits_only_for_one_window(cluster):
    async def test():
        await Pool(cluster.channel, "p").put_all((str(key), b"", 1) for key in range(100))
        stream = join(cluster, "4")

        async def exchange(want, **request):
            await stream.write(JoinPoolRequest(**request))
            assert [(await stream.read()).WhichOneof("kind") for _ in want] == want

        await exchange(["opened"] + ["order"] * 4, open={"pool": "p", "name": "w", "ttl_ms": 600_000})
        await exchange(["kept_alive"], keep_alive={})
        # Each of these needs a FORGET, and the leader must still read the receipts behind them.
        for token in range(600):
            await exchange([], report={"state": "STATE_STOPPED", "key": "unknown", "token": token})
        for read, orders in [(2, 2), (2, 0), (1, 0), (2**64 - 1, 4)]:
            await exchange(["order"] * orders, report={"state": "STATE_STARTED", "token": read})
            await exchange(["kept_alive"], keep_alive={})
        await exchange(["closed"], close={})

    block_on(test)


@pytest.mark.parametrize("window", ["0", "many"])
def test_a_bad_window_is_rejected(cluster, window):
    with pytest.raises(grpc.RpcError, match="must be a positive number"):
        block_on(lambda: join(cluster, window).read())
