"""Addresses that lead to the wrong replica."""

import asyncio

import pytest
from fake_cluster import with_channel


async def wait_for_state(channel, address, state):
    while f"{address}: {state}" not in channel._topology.describe():
        await asyncio.sleep(0.001)


@pytest.mark.parametrize(
    ("impostor", "why"),
    [((b"other", 2), "belongs to another cluster"), ((b"", 0), "has not joined"), ((b"fake", 3), "node 3 responds")],
)
def test_an_address_that_led_to_the_wrong_replica_is_dialled_again(impostor, why):
    @with_channel()
    async def run(fake, channel):
        fake.impostors[2] = impostor
        await wait_for_state(channel, fake.addresses[2], why)
        fake.impostors.clear()
        await wait_for_state(channel, fake.addresses[2], "responds")

    run()


@with_channel()
async def test_the_only_path_to_a_replica_is_kept_although_another_member_advertises_it(fake, channel):
    fake.impostors[3] = (b"fake", 1)
    fake.addresses[1] = "127.0.0.1:1"
    fake.elect(1, 1)
    route = await channel._topology.wait_for_leader()
    assert (route.node_id, route.connection.address) == (1, fake.addresses[3])
