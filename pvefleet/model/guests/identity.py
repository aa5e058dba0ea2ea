"""A guest's identity and age, which tell the guest from another guest with the same VMID.

This source is also sent to the nodes, so it may import only the standard library at run time.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from parsers.guest_conf import GuestConf

_UID = re.compile(r"(?:^|,)uid=([a-z2-7]{20})(?:,|$)")
_CREATED = re.compile(r"(?:^|,)ctime=([0-9]{1,12})(?:,|$)")
_REGISTERED = re.compile(r"(?:^|,)rtime=([0-9]{1,15})(?:,|$)")
_UUID = re.compile(r"(?:^|,)uuid=([0-9a-f-]+)")
_MAC = re.compile(r"=((?:[0-9a-f]{2}:){5}[0-9a-f]{2})")
_NETWORK_DEVICE = re.compile(r"net[0-9]+")

GuestIdentity = Mapping[str, str]
"""The identifying properties that a guest has, by the name under which run journals store them."""
REPLACING_HOLDER = "guest.restore"
"""This holder removes and replaces the configuration of a held guest, so the guest's identity can change."""


def guest_uid(conf: GuestConf) -> str:
    """Return the ``uid`` with which Proxmox VE identifies a guest across restores; empty if it has none."""
    return _first(_UID, conf.get("meta"))


def creation_time(conf: GuestConf) -> int:
    """Return the Unix time before which the guest did not exist, or 0 if it is unknown, as for containers.

    Only ``qm create`` sets it. A clone, a restore and a rollback copy it, so the guest may be much younger.
    """
    match = _CREATED.search(conf.get("meta") or "")
    return int(match[1]) if match else 0


def registration_time(conf: GuestConf) -> int:
    """Return the Unix time at which the guest got its uid in this cluster, or 0 if it has none.

    Unlike the creation time, it is new for a clone and for a guest that was restored to a free VMID. However, a guest
    from a release without uids is registered when its configuration is next written, so the guest may be much older.
    """
    match = _REGISTERED.search(conf.get("meta") or "")
    return int(match[1]) // 1000 if match else 0


def identity_of(kind: str, conf: GuestConf) -> GuestIdentity:
    """Return the identity of a guest of the type *kind*."""
    return identity_from_options(kind, dict(conf.options))


def identity_from_options(kind: str, options: Mapping[str, str]) -> GuestIdentity:
    """Return the identity of a guest with these current *options*."""
    devices = " ".join(value for key, value in options.items() if _NETWORK_DEVICE.fullmatch(key))
    properties = {
        "type": kind,
        "uid": _first(_UID, options.get("meta")),
        "uuid": _first(_UUID, (options.get("smbios1") or "").lower()),
        "ctime": _first(_CREATED, options.get("meta")),
        "macs": " ".join(sorted(_MAC.findall(devices.lower()))),
        "name": options.get("name" if kind == "qemu" else "hostname") or "",
    }
    return {name: value for name, value in properties.items() if value}


def is_same_guest(before: GuestIdentity, now: GuestIdentity) -> bool:
    """Compare two identities by their most reliable property, so that a renamed guest is still the same guest.

    A container has no UUID, so its MAC addresses identify it. The name is the last resort.
    """
    if before.get("type") != now.get("type"):
        return False
    if "uid" in before and "uid" in now:
        return before["uid"] == now["uid"]
    fixed = [(before.get(name), now.get(name)) for name in ("uuid", "ctime")]
    if any(old or new for old, new in fixed):
        return all(old == new for old, new in fixed)
    if "macs" in before and "macs" in now:
        return not set(before["macs"].split()).isdisjoint(now["macs"].split())
    return before.get("name") == now.get("name")


def is_another_guest(before: GuestIdentity, now: GuestIdentity) -> bool:
    """Return whether a VMID has clearly passed to another guest. An empty identity is unknown.

    This is stricter than the opposite of :func:`is_same_guest`, because it ends a hold, which can last for months.
    Meanwhile, a restore can give a guest a new uid, and ``pct set`` can give a container a new MAC address.
    """
    if not before or not now or is_same_guest(before, now):
        return False
    if before["type"] != now["type"]:
        return True
    if len(before) == 1 or len(now) == 1:
        # A restore that is in progress, or has died, has a configuration without any options.
        return False
    names = ("uuid", "macs", "name") if now["type"] == "lxc" else ("uuid", "macs")
    return all(set(before.get(name, "").split()).isdisjoint(now.get(name, "").split()) for name in names)


def _first(pattern: re.Pattern[str], text: str | None) -> str:
    match = pattern.search(text or "")
    return match[1] if match else ""
