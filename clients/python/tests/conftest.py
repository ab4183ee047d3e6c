import asyncio

import pytest


@pytest.fixture(autouse=True, params=[None, asyncio.eager_task_factory], ids=["lazy", "eager"])
def task_factory(request, monkeypatch):
    """Runs every test with both of the standard library's task factories."""

    def new_event_loop():
        loop = asyncio.EventLoop()
        loop.set_task_factory(request.param)
        return loop

    for module in asyncio, asyncio.events:
        monkeypatch.setattr(module, "new_event_loop", new_event_loop)
