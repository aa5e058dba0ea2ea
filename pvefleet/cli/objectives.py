"""The objectives of a cluster's policy, such as ``rpo_seconds``. ``node.install`` copies them to the nodes."""

from __future__ import annotations

import json
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from pvefleet.core.inventory import Policy
from pvefleet.core.objectives import GuestObjectives
from pvefleet.facts.agent.alerts import OBJECTIVES_FILE

_NAMES = ("rpo_seconds", "rto_seconds", *(field.name for field in fields(GuestObjectives)))
_UNSET = {name: getattr(Policy(), name) for name in _NAMES}


def objectives_of(policy: Policy) -> dict[str, float | str]:
    """Return the objectives that *policy* sets, by name."""
    return {name: value for name in _NAMES if (value := getattr(policy, name)) != _UNSET[name]}


def with_installed_objectives(policy: Policy, path: Path = Path(OBJECTIVES_FILE)) -> Policy:
    """Return *policy* with the local node's copy of each objective that it does not set.

    An unusable file is ignored, because it must not stop commands in an emergency.
    """
    try:
        stored = json.loads(path.read_bytes())
        installed: dict[str, Any] = {
            name: stored[name]
            for name, unset in _UNSET.items()
            if type(stored.get(name)) in ((int, float) if unset is None else (str,))
        }
    except (OSError, ValueError, AttributeError):
        return policy
    installed |= objectives_of(policy)
    return replace(policy, **installed)
