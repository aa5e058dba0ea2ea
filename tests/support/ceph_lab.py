"""Ceph on a lab: what its monitors keep, and taking it away again."""

from __future__ import annotations

import json
from typing import Any

from lab.client import Lab
from lab.pve.ceph import CONF, STATE

_CONF, _STATE = f"/etc/pve/{CONF}", f"/etc/pve/{STATE}"


def without_ceph(lab: Lab) -> None:
    """Take it away again."""
    for name in lab.names:
        _do(lab, name, f"rm -rf /var/lib/ceph {_STATE} {_CONF}")


def state(lab: Lab) -> dict[str, Any]:
    """What its monitors keep."""
    return dict(json.loads(_do(lab, lab.names[0], f"cat {_STATE}")))


def _do(lab: Lab, name: str, text: str) -> str:
    code, out, err = lab.exec(name, ["sh", "-c", text])
    assert code == 0, err
    return out.decode()
