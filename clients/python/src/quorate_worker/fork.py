"""Keeps gRPC from aborting forked children where that is possible, and warns because it is not always."""

import functools
import logging
import multiprocessing
import os

log = logging.getLogger(__name__)


def choose_poller() -> None:
    """gRPC's default poller aborts a child that inherits open calls. gRPC reads the choice once, at its first use.

    Turning fork support off would prevent the abort too, but would hang every child that uses gRPC.
    """
    method = multiprocessing.get_start_method(allow_none=True) or multiprocessing.get_all_start_methods()[0]
    if method == "fork" and "GRPC_ENABLE_FORK_SUPPORT" not in os.environ:
        os.environ.setdefault("GRPC_POLL_STRATEGY", "poll")


@functools.cache
def warn_of_forks() -> None:
    if hasattr(os, "register_at_fork") and "GRPC_ENABLE_FORK_SUPPORT" not in os.environ:
        os.register_at_fork(after_in_parent=warn_once)


@functools.cache
def warn_once() -> None:
    log.warning(
        "this process has forked while it uses gRPC, so the child may abort or hang; "
        'start processes with multiprocessing.get_context("spawn")'
    )
