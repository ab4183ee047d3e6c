"""grpcio with a list of addresses, which it also sends as `:authority`."""

import grpc
from launcher import TIMEOUT_SECONDS

CALLS = 300


def run(cluster):
    options = [("grpc.lb_policy_name", "round_robin")]
    with grpc.insecure_channel(f"ipv4:{cluster.seeds}", options) as channel:
        put = channel.unary_unary("/etcdserverpb.KV/Put")
        for number in range(CALLS):
            # A PutRequest with the key "k".
            put(b"\x0a\x01k", timeout=TIMEOUT_SECONDS, metadata=[("filler", f"{number:0200}")])
    assert cluster.calls("Put") == {"OK": CALLS}
