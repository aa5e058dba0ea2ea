"""``ip -json -details addr show``: a host's network interfaces, with their kind, MTU and addresses.

Schema::

    [{"name": string, "kind": string or null, "mtu": integer, "state": string,
      "addresses": [{"address": string, "prefix": integer, "scope": string}],
      "flags": [string], "altnames": [string], "mac": string or null, "master": string or null,
      "parent": string or null, "permanent_mac": string or null, "mii_status": string or null}]
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import Document, JsonObject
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
    return tuple(_interface(document.mapping(value, "an interface")) for value in found)


def _interface(entry: JsonObject) -> Interface:
    name = entry.text("ifname")
    what = f"interface {name}"
    interface = entry.called(what)
    link = interface.mapping("linkinfo", f"'linkinfo' of {what}", optional=True)
    port = link.mapping("info_slave_data", f"'info_slave_data' of {what}", optional=True)
    addresses = interface.sequence("addr_info", f"'addr_info' of {what}")
    return Interface(
        name=name,
        kind=link.called(what).text("info_kind") if "info_kind" in link else None,
        mtu=interface.integer("mtu"),
        state=interface.text("operstate"),
        addresses=tuple(_address(entry.document.mapping(value, f"an address of {what}")) for value in addresses),
        flags=_texts(interface, "flags"),
        altnames=_texts(interface, "altnames"),
        mac=interface.optional_text("address") if interface.values.get("link_type") == "ether" else None,
        master=interface.optional_text("master"),
        parent=interface.optional_text("link"),
        permanent_mac=interface.optional_text("permaddr"),
        mii_status=str(port.values["mii_status"]) if "mii_status" in port else None,
    )


def _texts(interface: JsonObject, key: str) -> tuple[str, ...]:
    values = interface.sequence(key, f"{key!r} of {interface.what}", optional=True)
    return tuple(interface.document.mapping({key: value}, interface.what).text(key) for value in values)


def _address(address: JsonObject) -> Address:
    return Address(address.text("local"), address.integer("prefixlen"), address.text("scope"))


parse = jc_parser(read)
