"""Reads seeds as the Rust and Go clients do."""

import re
from collections.abc import Sequence
from ipaddress import IPv6Address

DEFAULT_HOST, DEFAULT_PORT = "127.0.0.1", "2379"


def parse_seeds(seeds: str | Sequence[str], has_tls: bool = False) -> list[str]:
    """Returns each replica as HOST:PORT. A seed may itself be a list."""
    entries = re.findall(r"[^,;\s]+", seeds if isinstance(seeds, str) else ",".join(seeds))
    if not entries:
        raise ValueError("no seed is given")
    return [_parse_seed(entry, has_tls) for entry in entries]


def asks_for_plaintext(seeds: str | Sequence[str]) -> bool:
    return "http://" in (seeds if isinstance(seeds, str) else ",".join(seeds)).lower()


def _parse_seed(entry: str, has_tls: bool) -> str:
    malformed = ValueError(f"the seed {entry!r} is not HOST, HOST:PORT or [IPV6]:PORT")
    address = entry.removesuffix("/")
    if "://" in address:
        scheme, address = address.split("://", 1)
        wanted, reason = ("https", "has TLS") if has_tls else ("http", "has no TLS")
        if scheme.lower() != wanted:
            raise ValueError(f"the seed {entry!r} needs {wanted}:// or no scheme, because the client {reason}")
        if "/" in address:
            raise malformed
    host, port = address, DEFAULT_PORT
    if ":" in address and not address.endswith("]"):
        host, port = address.rsplit(":", 1)
    # An address such as ::1:2379 may end in a port, and is rejected below.
    if _is_ipv6(address) and not (_is_ipv6(host) and port.isdecimal()):
        host, port = f"[{address}]", DEFAULT_PORT
    if not port.isdecimal() or int(port) > 65535 or (":" in host and not (host[0] == "[" and host[-1] == "]")):
        raise malformed
    return f"{host or DEFAULT_HOST}:{int(port)}"


def _is_ipv6(text: str) -> bool:
    try:
        IPv6Address(text.partition("%")[0])
    except ValueError:
        return False
    return True
