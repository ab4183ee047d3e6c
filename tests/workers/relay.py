"""A TCP relay that can cut its clients off."""

import asyncio
import contextlib

from replicas import HOST, LOOP, block_on


class Relay:
    def __init__(self, target, host=HOST, port=0, before=None):
        """Awaits `before(reader, writer)` at the start of each connection."""
        self._before = before
        # If set, a larger read stalls its direction for good, as a dropped packet stalls TCP.
        self.mtu = None
        self._target, self._writers, self._open = target.split(":"), [], asyncio.Event()
        self._open.set()
        self._server = block_on(lambda: asyncio.start_server(self._serve, host, port))
        self.address = f"{host}:{self._server.sockets[0].getsockname()[1]}"

    def cut(self, reset):
        """Holds all data back. With `reset`, both ends also see their connections close."""
        LOOP.call_soon_threadsafe(self._open.clear)
        for writer in list(self._writers) if reset else ():
            LOOP.call_soon_threadsafe(writer.transport.abort)

    def heal(self):
        self.mtu = None
        LOOP.call_soon_threadsafe(self._open.set)

    def close(self):
        LOOP.call_soon_threadsafe(self._server.close)
        self.cut(reset=True)
        self.heal()

    async def _serve(self, from_client, to_client):
        with contextlib.suppress(OSError), contextlib.closing(to_client):
            if self._before:
                await self._before(from_client, to_client)
            from_server, to_server = await asyncio.open_connection(*self._target)
            self._writers += [to_client, to_server]
            await asyncio.gather(self._copy(from_client, to_server), self._copy(from_server, to_client))

    async def _copy(self, reader, writer):
        with contextlib.suppress(OSError), contextlib.closing(writer):
            stalled = False
            while (data := await reader.read(65536)) and await self._open.wait():
                stalled |= len(data) > (self.mtu or len(data))
                if not stalled:
                    writer.write(data)
