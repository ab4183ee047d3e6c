"""Restarts clusters with changed addresses. Each must serve by itself, or print advice that this test then follows.

Usage: table.py [PATTERN]. Without a pattern, it runs a sample that has every pair of values. `.` runs all cells.
"""

import itertools
import os
import re
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from hosts import STYLES, Cluster, until

WAITING = "is not at its address"
WARNING = "would not come back"
CELLS_AT_ONCE = int(os.environ.get("CELLS_AT_ONCE", "3"))


def all_cells():
    moves = ("none", "one", "majority", "all", "swap", "rotate")
    for cell in itertools.product(STYLES, (1, 3, 5), ("voters", "learner"), moves, ("together", "in-turn")):
        _, size, learner, move, order = cell
        is_alone = (size, learner) == (1, "voters")
        exchanges = move in ("swap", "rotate")
        if not (is_alone and move not in ("none", "all") or exchanges and order == "in-turn"):
            yield cell


def sample(cells):
    def pairs(cell):
        return set(itertools.combinations(cell, 2))

    missing = set().union(*map(pairs, cells))
    while missing:
        best = max(cells, key=lambda cell: len(pairs(cell) & missing))
        missing -= pairs(best)
        yield best


def new_ips(cluster, move):
    names = list(cluster.ips)
    if move in ("swap", "rotate"):
        names = names[-2:] if move == "swap" else names
        return {name: cluster.ips[other] for name, other in zip(names, names[1:] + names[:1], strict=True)}
    moved = {"none": [], "one": names[-1:], "majority": names[: len(cluster.voters) // 2 + 1], "all": names}
    return {name: next(cluster.free_ips) for name in moved[move]}


def fork(cluster, commands):
    has_learner = "learner" in cluster.ips
    for name in commands:
        assert ("again, on empty directories: learner." in cluster.message(name, WAITING)) == has_learner
    if has_learner:
        until("the learner's advice", lambda: "add this learner again" in cluster.message("learner", WAITING))
    cluster.stop(*cluster.ips)
    for name, command in commands.items():
        cluster.run(command.replace("DIR", name))
    learner_ip = cluster.ips.pop("learner", None)
    cluster.form()
    until("all voters", lambda: sum(not member.get("isLearner") for member in cluster.member_list()) == len(commands))
    if has_learner:
        # An operator may read the learner's log only now. It waits, or exits if its list leads to the new cluster.
        cluster.ips["learner"] = learner_ip
        cluster.start("learner")
        until("its advice after the fork", lambda: cluster.message("learner", "again, on an empty directory"))
        cluster.stop("learner")
        cluster.set_aside("learner")
        cluster.add_learner()


def follow_advice(cluster, name):
    """Does what the log of a replica that does not serve says. Returns the kind of advice, if there was any."""
    if command := cluster.command_in(name, WAITING, "etcdctl"):
        cluster.run(command)
        until(f"{name} after its update", lambda: cluster.serves(name))
        # The command may have changed another member, whose advice then changes too.
        stale = f"moved-{re.findall('update (.+?) ', command)[-1]}."

        def is_current(other):
            # A replica that serves again prints no new advice.
            return stale not in cluster.message(other, WAITING) or cluster.serves(other)

        until("current advice", lambda: all(map(is_current, cluster.ips)))
        return "member update"
    forks = {voter: cluster.command_in(voter, WAITING, "quorate fork --from") for voter in cluster.voters}
    if all(forks.values()):
        fork(cluster, forks)
        return "fork"
    waiting = [voter for voter in cluster.voters if "with the current addresses" in cluster.message(voter, WAITING)]
    outdated = [other for other in cluster.ips if cluster.lists[other] != cluster.listed()]
    # The advice is also printed during an election, so it is followed only if none can succeed.
    if outdated and cluster.style != "nat" and len(waiting) * 2 > len(cluster.voters) and name in waiting:
        cluster.lists_members = True
        cluster.stop(*outdated)
        cluster.start(*outdated)
        return "lists"
    return None


def repair(cluster, followed):
    def all_take_part():
        waiting = [name for name in cluster.ips if not cluster.call(name, "kv/range", key="AA==", serializable=True)]
        advice = next(filter(None, (follow_advice(cluster, name) for name in waiting)), None)
        followed.extend([advice] if advice else [])
        return not waiting

    until("all to take part", all_take_part)
    cluster.wait_until_all_serve()
    if len(cluster.ips) > 1:
        want = {name: [f"http://{cluster.host(name)}:2380"] for name in cluster.ips}
        until("the new addresses", lambda: {member["name"]: member["peerURLs"] for member in cluster.member_list()} == want)


def restart_unaided(cluster):
    cluster.wait_until_all_serve()
    cluster.stop(*cluster.ips)
    cluster.start(*cluster.ips)
    cluster.wait_until_all_serve()
    stored = until("a read", lambda: cluster.call("n1", "kv/range", key="AA==", range_end="AA=="))
    assert set(cluster.keys) <= {row["key"] for row in stored["kvs"]}, "acknowledged writes are lost"


def run_cell(style, size, learner, move, order):
    with Cluster(style, size) as cluster:
        cluster.form()
        if learner == "learner":
            cluster.add_learner()
        cluster.lists_members = style not in ("bare", "nat")
        moved, followed = new_ips(cluster, move), []
        for names in [list(cluster.ips)] if order == "together" else [[name] for name in cluster.ips]:
            cluster.stop(*names)
            cluster.ips |= {name: moved[name] for name in names if name in moved}
            cluster.start(*names)
            repair(cluster, followed)
        assert not followed or moved and style not in ("names", "nat"), f"nothing has moved, but it took {followed}"
        assert "fork" not in followed or set(cluster.voters) <= set(moved), "a needless fork"
        # The addresses have now changed earlier.
        cluster.lists_members = style not in ("bare", "nat")
        restart_unaided(cluster)
        return ", ".join(followed) or "unaided"


def warned_of_wrong_update(moves_there, misses_update=False):
    with Cluster("ips", 3) as cluster:
        cluster.form()
        ip = next(cluster.free_ips)
        if misses_update:
            cluster.stop("n3")
            until("n1 to serve", lambda: cluster.serves("n1"))
        cluster.run(f"etcdctl --endpoints {cluster.ips['n1']}:2379 member update 3 --peer-urls http://{ip}:2380")
        if misses_update:
            cluster.start("n3")
        command = until("the warning", lambda: cluster.command_in("n3", WARNING, "etcdctl"))
        if moves_there:
            cluster.stop("n3")
            cluster.ips["n3"] = ip
            cluster.start("n3")
        else:
            cluster.run(command)
        restart_unaided(cluster)
        return "warned"


def grows_after_a_move():
    """A sole member records its new address by itself, so the learner is given that one."""
    with Cluster("ips", 1) as cluster:
        cluster.form()
        cluster.stop("n1")
        cluster.ips["n1"] = next(cluster.free_ips)
        cluster.form()
        cluster.add_learner()
        restart_unaided(cluster)
        return "unaided"


def reverted_disks():
    with Cluster("ips", 3) as cluster:
        cluster.form()
        cluster.stop("n1", "n2")
        cluster.run("mkdir old && cp -a n1 n2 old")
        cluster.start("n1", "n2")
        for _ in range(5):
            cluster.wait_until_all_serve()
        cluster.stop(*cluster.voters)
        cluster.run("rm -r n1 n2 && mv old/* .")
        lost, cluster.keys = cluster.keys[-1], []
        cluster.start("n1", "n2")
        until("a write", lambda: cluster.serves("n1") and cluster.serves("n2"))
        cluster.start("n3")
        until("the finding", lambda: cluster.message("n3", "differs from that of a majority"))
        # If the peers were slow to respond, the replica has found out only after its start, and exits.
        cluster.stop("n3")
        cluster.start("n3")
        assert not until("a read", lambda: cluster.call("n3", "kv/range", key=lost)).get("kvs")
        assert list(cluster.directory.glob("n3/before-repair-*"))
        return "rejoined"


def renamed_while_damaged():
    with Cluster("bare", 3) as cluster:

        def rename(old, new):
            (cluster.directory / old).rename(cluster.directory / new)
            cluster.ips[new], cluster.voters[-1] = cluster.ips.pop(old), new
            cluster.start(new)

        cluster.form()
        cluster.lists_members = False
        cluster.stop("n3")
        [chunk] = [path for path in cluster.directory.glob("n3/log/*.wal") if b"key 0" in path.read_bytes()]
        damaged = chunk.read_bytes().replace(b"key 0", b"key ?")
        chunk.write_bytes(damaged)
        rename("n3", "other")
        advice = until("the advice", lambda: cluster.message("other", "cannot be renamed"))
        cluster.stop("other")
        rename("other", re.search(r"start it with the name (\w+)", advice)[1])
        until("the repair", lambda: cluster.serves("n3") and [m.get("isLearner") for m in cluster.member_list()] == [None] * 3)
        assert [path.read_bytes() for path in cluster.directory.glob(f"n3/before-repair-*/log/{chunk.name}")] == [damaged]
        cluster.stop("n3")
        rename("n3", "other")
        until("the new name", lambda: {member["name"] for member in cluster.member_list()} == set(cluster.voters))
        restart_unaided(cluster)
        return "rejoined, renamed"


def passes(name, test):
    try:
        print(f"ok {name}: {test()}", flush=True)
    except AssertionError:
        print(f"FAILED {name}\n{traceback.format_exc()}", flush=True)
        return False
    return True


def main(pattern=""):
    cells = list(all_cells())
    tests = {"/".join(map(str, cell)): partial(run_cell, *cell) for cell in (cells if pattern else sample(cells))}
    tests["reverted-disks"] = reverted_disks
    tests["renamed-while-damaged"] = renamed_while_damaged
    tests["even-size"] = partial(run_cell, "etcd", 2, "voters", "all", "together")
    tests["warning/update-undone"] = partial(warned_of_wrong_update, False)
    tests["warning/update-followed"] = partial(warned_of_wrong_update, True)
    tests["warning/missed-update-undone"] = partial(warned_of_wrong_update, False, misses_update=True)
    tests["warning/missed-update-followed"] = partial(warned_of_wrong_update, True, misses_update=True)
    tests["grown-after-a-move"] = grows_after_a_move
    names = [name for name in tests if re.search(pattern, name)]
    with ThreadPoolExecutor(CELLS_AT_ONCE) as pool:
        results = list(pool.map(lambda name: passes(name, tests[name]), names))
    print(f"{sum(results)} of {len(results)} passed")
    sys.exit(not results or not all(results))


if __name__ == "__main__":
    main(*sys.argv[1:])
