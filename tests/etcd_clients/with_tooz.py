"""OpenStack's tooz, over the JSON gateway."""

from tooz import coordination


def run(cluster):
    members = [b"one", b"two"]
    one, two = (coordination.get_coordinator(f"etcd3+{url}", member) for url, member in zip(cluster.urls(), members))
    one.start(start_heart=True)
    two.start(start_heart=True)
    try:
        held, wanted = one.get_lock(b"lock"), two.get_lock(b"lock")
        assert held.acquire(blocking=False)
        assert not wanted.acquire(blocking=False)
        assert held.heartbeat()
        assert held.release()
        assert wanted.acquire(blocking=False)
        assert wanted.release()

        one.create_group(b"group").get()
        one.join_group(b"group", {"zone": 1}).get()
        two.join_group(b"group").get()
        assert two.get_members(b"group").get() == set(members)
        assert two.get_member_capabilities(b"group", b"one").get() == {"zone": 1}
        one.leave_group(b"group").get()
        assert two.get_members(b"group").get() == {b"two"}
    finally:
        one.stop()
        two.stop()
