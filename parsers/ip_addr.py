"""``ip -json -details addr show``: a host's network interfaces, with their kind, MTU and addresses.

Schema::

    [{"name": string, "kind": string or null, "mtu": integer, "state": string,
      "addresses": [{"address": string, "prefix": integer, "scope": string}],
      "flags": [string], "altnames": [string], "mac": string or null, "master": string or null,
      "parent": string or null, "permanent_mac": string or null, "mii_status": string or null}]
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import Document, Value
from parsers._shape import Info, jc_parser

NAME = "ip_addr"
info = Info("`ip -json -details addr show` command parser", ("command",), ("ip -json -details addr show",))


@dataclass(frozen=True, slots=True)
class Address:
    """One address of an interface.

    Attributes:
        address: IPv4 or IPv6, without its prefix.
        prefix: the length of the network prefix, in bits.
        scope: ``global``, ``link``, ``host`` and so on.
    """

    address: str
    prefix: int
    scope: str


@dataclass(frozen=True, slots=True)
class Interface:
    """One network interface.

    Attributes:
        name: such as ``vmbr0``.
        kind: ``bridge``, ``bond``, ``vlan``, ``veth`` and so on; None for a physical interface.
        mtu: the maximum packet size, in bytes.
        state: ``UP``, ``DOWN``, or ``UNKNOWN`` if the driver does not report a state.
        addresses: the interface's addresses, in the order printed.
        flags: such as ``UP`` (enabled), ``LOWER_UP`` and ``NO-CARRIER``.
        altnames: the other names by which the kernel knows the interface.
        mac: the hardware address; None unless the interface is an Ethernet interface.
        master: the bridge or bond of which the interface is a port.
        parent: the interface that carries a VLAN, or the other end of a veth pair.
        permanent_mac: the address of the hardware, if *mac* differs from it, as it does for the port of a bond.
        mii_status: for the port of a bond, the result of the bond's MII or ARP monitor, such as ``UP`` or ``DOWN``.
    """

    name: str
    kind: str | None
    mtu: int
    state: str
    addresses: tuple[Address, ...]
    flags: tuple[str, ...] = ()
    altnames: tuple[str, ...] = ()
    mac: str | None = None
    master: str | None = None
    parent: str | None = None
    permanent_mac: str | None = None
    mii_status: str | None = None


def read(text: str) -> tuple[Interface, ...]:
    """Read ``ip -json -details addr show``.

    Raises:
        ParseError: not JSON, or not a list of interfaces. An empty list is invalid, as there is always a loopback.
    """
    document = Document(NAME, text)
    found = document.sequence(document.top, "the document")
    if not found:
        raise document.error("no network interface is listed")
    return tuple(_interface(document, value) for value in found)


def _interface(document: Document, value: Value) -> Interface:
    interface = document.mapping(value, "an interface")
    name = document.text(interface, "ifname", "an interface")
    what = f"interface {name}"
    link = document.mapping(interface.get("linkinfo", {}), f"'linkinfo' of {what}")
    port = document.mapping(link.get("info_slave_data", {}), f"'info_slave_data' of {what}")
    addresses = document.sequence(document.required(interface, "addr_info", what), f"'addr_info' of {what}")
    return Interface(
        name=name,
        kind=document.text(link, "info_kind", what) if "info_kind" in link else None,
        mtu=document.integer(interface, "mtu", what),
        state=document.text(interface, "operstate", what),
        addresses=tuple(_address(document, address, what) for address in addresses),
        flags=_texts(document, interface, "flags", what),
        altnames=_texts(document, interface, "altnames", what),
        mac=_optional(document, interface, "address", what) if interface.get("link_type") == "ether" else None,
        master=_optional(document, interface, "master", what),
        parent=_optional(document, interface, "link", what),
        permanent_mac=_optional(document, interface, "permaddr", what),
        mii_status=str(port["mii_status"]) if "mii_status" in port else None,
    )


def _optional(document: Document, interface: dict[str, Value], key: str, what: str) -> str | None:
    return None if interface.get(key) is None else document.text(interface, key, what)


def _texts(document: Document, interface: dict[str, Value], key: str, what: str) -> tuple[str, ...]:
    values = document.sequence(interface.get(key, []), f"{key!r} of {what}")
    return tuple(document.text({key: value}, key, what) for value in values)


def _address(document: Document, value: Value, what: str) -> Address:
    address = document.mapping(value, f"an address of {what}")
    return Address(
        document.text(address, "local", f"an address of {what}"),
        document.integer(address, "prefixlen", f"an address of {what}"),
        document.text(address, "scope", f"an address of {what}"),
    )


parse = jc_parser(read)
