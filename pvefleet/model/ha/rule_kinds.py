"""The parts of an HA rule that reports show."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class RuleKind(StrEnum):
    """The type of a placement rule."""

    GROUP = "group"
    """An HA group, which binds guests to nodes up to Proxmox VE 8."""
    NODE_AFFINITY = "node-affinity"
    """Binds guests to nodes."""
    RESOURCE_AFFINITY = "resource-affinity"
    """Keeps guests together or apart."""
    OTHER = "other"
    """A type that pvefleet does not know."""


@dataclass(frozen=True, slots=True)
class NodePriority:
    """A node in a rule or group. A higher priority is preferred; an unset priority counts as 0."""

    node: str
    priority: int
