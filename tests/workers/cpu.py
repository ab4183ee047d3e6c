"""Measures and limits the CPU time of processes."""

import ctypes
import signal
import time

LIBC = ctypes.CDLL(None)
PERIOD_SECONDS = 0.1


def cpu_seconds(process):
    # /proc counts in steps of 10 ms, which is more than a period's quota.
    clock = ctypes.c_int()
    assert LIBC.clock_getcpuclockid(process.pid, ctypes.byref(clock)) == 0, f"{process.args} has exited"
    return time.clock_gettime(clock.value)


def cores_used(processes, seconds):
    """The share of a core that each of the named processes uses from now on."""
    before = {name: cpu_seconds(process) for name, process in processes.items()}
    time.sleep(seconds)
    return {name: (cpu_seconds(process) - before[name]) / seconds for name, process in processes.items()}


def throttle(processes, cores, seconds):
    """Like a cgroup's quota for each process, but by signals, because a container may not create cgroups."""
    limits = {process: cpu_seconds(process) for process in processes}
    start = time.monotonic()
    for period in range(1, round(seconds / PERIOD_SECONDS) + 1):
        # An overrun is charged to the next periods, and unused quota is lost.
        limits = {process: min(limit, cpu_seconds(process)) + cores * PERIOD_SECONDS for process, limit in limits.items()}
        while time.monotonic() < start + period * PERIOD_SECONDS:
            for process, limit in limits.items():
                process.send_signal(signal.SIGCONT if cpu_seconds(process) < limit else signal.SIGSTOP)
            time.sleep(0.004)
    for process in limits:
        process.send_signal(signal.SIGCONT)
