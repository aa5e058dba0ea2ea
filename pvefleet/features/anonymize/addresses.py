"""Pseudonyms for IP addresses that preserve subnets.

As in Crypto-PAn, whether a bit is flipped depends only on a secret key and on the bits before it. Two pseudonyms
therefore share a prefix of the same length as their addresses.
"""

from __future__ import annotations

import hmac
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

_UNCHANGED = tuple(map(ip_network, ("0.0.0.0/8", "127.0.0.0/8", "255.0.0.0/8", "::/16")))
"""Unspecified and loopback addresses, and netmasks."""
_PRIVATE = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")
_RANGES = (*_UNCHANGED, *map(ip_network, (*_PRIVATE, "169.254.0.0/16", "224.0.0.0/4", "fe80::/64", "ff00::/8")))
"""A pseudonym is in one of these ranges exactly if its address is."""
_KEPT_BITS = 8
"""The last byte is kept, so that a firewall's address ranges keep their order."""


def mask_address(text: str, key: bytes) -> str:
    """Return the pseudonym of ``ADDRESS`` or ``ADDRESS/LENGTH``. Raise ValueError if *text* is neither."""
    host, slash, length = text.partition("/")
    address = ip_address(host)
    if any(address in network for network in _UNCHANGED):
        return text
    number, width = int(address), address.max_prefixlen
    first = _fixed_bits(address)
    # The first free bit is always flipped, so that no address is its own pseudonym.
    masked = number ^ (1 << (width - first - 1))
    for position in range(first + 1, width - _KEPT_BITS):
        prefix = f"{width} {position} {number >> (width - position)}"
        masked ^= (hmac.digest(key, prefix.encode(), "sha256")[0] & 1) << (width - position - 1)
    host_mask = (1 << max(width - int(length or width), 0)) - 1
    if not number & host_mask:
        masked &= ~host_mask
    return f"{type(address)(masked)}{slash}{length}"


def _fixed_bits(address: IPv4Address | IPv6Address) -> int:
    """Return the number of leading bits that decide in which of the special ranges *address* is, if any."""
    return max(
        min(network.prefixlen, address.max_prefixlen - (int(address) ^ int(network.network_address)).bit_length() + 1)
        for network in _RANGES
        if network.version == address.version
    )
