"""Explains why a forked child aborts. Only the program can prevent that: each remedy affects the whole process."""

import functools
import logging
import os

log = logging.getLogger(__name__)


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
