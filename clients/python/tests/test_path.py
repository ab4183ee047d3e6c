"""A call goes through another replica when the path to the leader drops large packets."""

import asyncio
import contextlib

from fake_cluster import Fake

from quorate_worker import LeaderChannel

MTU = 1400


async def copy(reader, writer, mtu):
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while 0 < len(data := await reader.read(65536)) <= mtu:
            writer.write(data)
        while await reader.read(65536):
            pass


async def start_front(own, mtu):
    """Listens in place of a replica, and loses all from a large packet on."""

    async def serve(from_client, to_client):
        from_server, to_server = await asyncio.open_connection(*own.split(":"))
        await asyncio.gather(copy(from_client, to_server, mtu), copy(from_server, to_client, 65536))

    return await asyncio.start_server(serve, "127.0.0.1")


def test_a_call_that_stalls_at_the_leader_is_resent_through_another_replica():
    async def run():
        fake = Fake()
        own = dict(fake.addresses)
        async with asyncio.timeout(60), contextlib.AsyncExitStack() as stack:
            for node, server in fake.servers.items():
                await server.start()
                stack.push_async_callback(server.stop, None)
                front = await start_front(own[node], MTU if node == 1 else 65536)
                stack.callback(front.close)
                fake.addresses[node] = f"127.0.0.1:{front.sockets[0].getsockname()[1]}"
            fake.elect(1, 1)
            channel = await stack.enter_async_context(LeaderChannel(fake.addresses[1], request_ids=True))
            call = channel.unary_unary("/jobs.Jobs/Submit")(bytes(2 * MTU))
            while len((arrival := await fake.arrivals.get()).request or b"") != 2 * MTU:
                pass
            assert arrival.node != 1 and "quorate-forward" in arrival.headers
            assert 7 in fake.replaced
            await arrival.respond(b"done")
            assert await call == b"done"

    asyncio.run(run())


def test_a_client_behind_a_load_balancer_does_not_dial_while_its_replica_follows_the_leader():
    async def run():
        fake = Fake()
        seed, fake.failing_probes = fake.addresses[3], 2
        fake.addresses = dict.fromkeys(fake.addresses, "127.0.0.1:1")
        fake.elect(1, 1)
        async with asyncio.timeout(60), contextlib.AsyncExitStack() as stack:
            for server in fake.servers.values():
                await server.start()
                stack.push_async_callback(server.stop, None)
            channel = await stack.enter_async_context(LeaderChannel(seed))
            with channel._topology.hurry.waiting():
                assert (await channel._topology.wait_for_leader()).is_detour
        assert (fake.failing_probes, fake.watches) == (0, 1)

    asyncio.run(run())
