"""What the ``meta`` line of a configuration records about a guest's identity and age."""

from __future__ import annotations

import re

from parsers.guest_conf import GuestConf

_UID = re.compile(r"(?:^|,)uid=([a-z2-7]{20})(?:,|$)")
_CREATED = re.compile(r"(?:^|,)ctime=([0-9]{1,12})(?:,|$)")
_REGISTERED = re.compile(r"(?:^|,)rtime=([0-9]{1,15})(?:,|$)")


def guest_uid(conf: GuestConf) -> str:
    """Return the guest's uid; empty if it has none."""
    match = _UID.search(conf.get("meta") or "")
    return match[1] if match else ""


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
