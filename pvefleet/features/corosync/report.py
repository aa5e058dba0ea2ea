"""The records of the ``cluster.corosync`` report: the configuration, its drift, and the resulting timers."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.report import ClusterReport, LinkAddress
from pvefleet.model.quorum.totem import Timers


class Waits(StrEnum):
    """The action that resolves a configuration difference."""

    COPY = "copy"
    """/etc/corosync/corosync.conf differs from the newest /etc/pve/corosync.conf."""
    RELOAD = "reload"
    """corosync is running with a value that differs from its file."""
    NEXT_RELOAD = "next-reload"
    """corosync applies new link timers only with the reload after the one that changed the token timeout."""
    RESTART = "restart"
    """corosync reads the key only at startup."""
    REFUSED = "refused"
    """An address of an active link was changed, so corosync rejects the entire reload."""


class Reload(StrEnum):
    """The result of a node's last corosync reload, according to ``config.reload_status``."""

    OK = "ok"
    REFUSED = "refused"
    NONE = "none"
    """There has been no reload since corosync started."""
    UNKNOWN = "unknown"


class Origin(StrEnum):
    """The origin of a timer's value."""

    SET = "set"
    DEFAULT = "default"
    COMPUTED = "computed"
    """corosync computes the value from other timers."""


@dataclass(frozen=True, slots=True)
class Setting:
    """A corosync setting and its path, such as ``totem.token`` or ``totem.interface.1.knet_link_priority``."""

    key: str
    value: str


@dataclass(frozen=True, slots=True)
class MemberRow:
    """One node in the nodelist.

    Attributes:
        name: the node's name in hosts.toml, or its Proxmox VE name if hosts.toml does not list it.
        nodeid: the corosync node ID.
        votes: the node's quorum votes.
        addresses: the node's address on each link.
    """

    name: str
    nodeid: int
    votes: int
    addresses: tuple[LinkAddress, ...]


@dataclass(frozen=True, slots=True)
class CopyRow:
    """The copies of corosync.conf on one node.

    Attributes:
        name: the node's name in hosts.toml.
        cluster_version: the version of /etc/pve/corosync.conf on the node; None if it could not be read.
        local_version: the version of /etc/corosync/corosync.conf; None if it could not be read.
        running_version: the version that corosync is running; None if corosync is not running or was not queried.
        same: whether the two files are identical; None if either could not be read.
        reload: the result of the last reload; see :class:`Reload`.
        note: one line that explains any missing value.
    """

    name: str
    cluster_version: int | None
    local_version: int | None
    running_version: int | None
    same: bool | None
    reload: Reload
    note: str


@dataclass(frozen=True, slots=True)
class DriftRow:
    """A setting that differs between the files and the running corosync. None means that it is not set.

    For link timers that wait for the next reload, ``local`` is the value computed from the file.

    Attributes:
        key: the setting's path.
        waits: the action that resolves the difference; see :class:`Waits`.
        nodes: the nodes that have this difference.
        record: the value in the newest configuration that was read.
        local: the value in /etc/corosync/corosync.conf on these nodes.
        running: the value that corosync uses on these nodes.
    """

    key: str
    waits: Waits
    nodes: tuple[str, ...]
    record: str | None
    local: str | None
    running: str | None


@dataclass(frozen=True, slots=True)
class NodeValue:
    """The running value of a timer on one node."""

    node: str
    value: int


@dataclass(frozen=True, slots=True)
class TimerRow:
    """One effective corosync timer.

    Attributes:
        key: the timer's name in corosync.conf.
        value: the running value, or the highest one if the nodes differ; None if no node reported it.
        configured: the value that results from the newest configuration; None if that could not be read or parsed.
        unit: ``ms``, or empty for a count.
        origin: the origin of the configured value; see :class:`Origin`.
        how: the setting or formula behind the value, such as ``1000 + 1 x 125``.
        differing: each node's running value, if the nodes differ.
    """

    key: str
    value: int | None
    configured: int | None
    unit: str
    origin: Origin
    how: str
    differing: tuple[NodeValue, ...]


@dataclass(frozen=True, slots=True)
class CorosyncReport(ClusterReport):
    """The result of ``cluster.corosync``.

    Attributes:
        config_version: the version of the newest configuration that was read; None if none could be read.
        settings: the settings of that configuration except the nodelist, in file order.
        members: the nodelist of that configuration.
        copies: one row per node.
        drift: the settings that differ.
        timers: the effective timers.
        times: the resulting failure detection and recovery times in seconds; None if no timers could be read.
    """

    scope = "corosync"
    task = "cluster.corosync"

    config_version: int | None
    settings: tuple[Setting, ...]
    members: tuple[MemberRow, ...]
    copies: tuple[CopyRow, ...]
    drift: tuple[DriftRow, ...]
    timers: tuple[TimerRow, ...]
    times: Timers | None
