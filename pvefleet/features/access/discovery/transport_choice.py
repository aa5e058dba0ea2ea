"""Decide when ``cluster.discover`` uses the system's ``ssh``, and under which name ``ssh`` knows each node."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.core.errors import PvefleetError, Unreachable, UnreachableReason
from pvefleet.core.inventory import NodeEntry, SshDestination

_SSH_MAY_SUCCEED = frozenset(
    {UnreachableReason.AUTH_REJECTED, UnreachableReason.KEY_FILE, UnreachableReason.CLOSED, UnreachableReason.GATEWAY}
)
"""Failures that may be due to a key, login method or algorithm that only ``ssh`` supports."""


def may_succeed_with_ssh(error: PvefleetError | None) -> bool:
    """Check whether a login that failed with *error* is worth repeating with ``ssh``. A host key error never is."""
    return isinstance(error, Unreachable) and error.reason in _SSH_MAY_SUCCEED


def name_like(typed_host: str, first_name: str, name: str) -> str:
    """Return the host name that is to node *name* as *typed_host* is to the first node, or empty if there is none.

    If the operator reaches pve01 as ``prod-pve01.example.net``, then pve02 is ``prod-pve02.example.net``.
    """
    return typed_host.replace(first_name, name, 1) if first_name in typed_host else ""


def with_prompts(entry: NodeEntry) -> NodeEntry:
    """Return *entry*, which uses ``ssh``, for a login that may ask for a password or a one-time code."""
    assert entry.openssh is not None
    return replace(entry, openssh=replace(entry.openssh, prompts=True))


def with_openssh(entry: NodeEntry, destination: SshDestination) -> NodeEntry:
    """Return *entry* for a login with ``ssh`` to *destination*."""
    return replace(entry, openssh=destination, proxy=None, user=destination.user or "root")
