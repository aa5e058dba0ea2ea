"""The schema of hosts.toml.

:mod:`.transport.inventory` checks the relations between values, such as duplicate names and unknown group members.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, fields, replace
from typing import Any, TypeVar

from pvefleet.core.evidence_level import Level
from pvefleet.core.inventory import MAX_TIMEOUT_SECONDS, PasswordSource, Policy, SnapshotPolicy
from pvefleet.transport.addresses import check_host, parse_endpoint
from pvefleet.transport.toml_lines import Keys
from pvefleet.transport.toml_records import Decoder, SchemaError, expect

T = TypeVar("T")

_MAX_LINK = 7
"""corosync supports links 0 to 7."""
_POLICY_MAXIMUMS = {
    "connect_seconds": MAX_TIMEOUT_SECONDS,
    "command_seconds": MAX_TIMEOUT_SECONDS,
    "poll_seconds": 5,
    "slow_node_seconds": 600,
}
"""The policy values that have their own maximum."""
_DEFAULT_MAXIMUM = 1_000_000_000
"""The maximum of all other policy values: about 30 years in seconds, which in effect means never."""


@dataclass(frozen=True, slots=True)
class BmcTable:
    """``[clusters.C.nodes.N.bmc]``."""

    type: str
    address: str
    user: str
    password: PasswordSource = field(default_factory=PasswordSource)
    cafile: str | None = None
    fingerprint: str | None = None
    system: str | None = None
    legacy_ciphers: bool | None = None
    privilege: str | None = None
    cipher_suite: int | None = None
    timeout_seconds: float | None = None


@dataclass(frozen=True, slots=True)
class NodeTable:
    """``[clusters.C.nodes.N]``. A value of None is inherited from the cluster."""

    address: str
    alternatives: tuple[str, ...] = ()
    links: tuple[tuple[int, str], ...] = ()
    pve_name: str | None = None
    user: str | None = None
    port: int | None = None
    identity: str | None = None
    gateway: str | None = None
    transport: str | None = None
    direct: bool = True
    bmc: BmcTable | None = None


@dataclass(frozen=True, slots=True)
class StandbyTable:
    """``[clusters.C.standby.SOURCE]``."""

    backups: str
    storages: dict[str, str] = field(default_factory=dict)
    bridges: dict[str, str] = field(default_factory=dict)
    config_backup: str | None = None


@dataclass(frozen=True, slots=True)
class ClusterTable:
    """``[clusters.C]``."""

    nodes: dict[str, NodeTable]
    default: bool = False
    read_only: bool = False
    user: str | None = None
    port: int | None = None
    identity: str | None = None
    gateway: str = ""
    transport: str = "fabric"
    policy: Policy = field(default_factory=Policy)
    snapshots: tuple[SnapshotPolicy, ...] = ()
    standby: dict[str, StandbyTable] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class GatewayTable:
    """``[gateways.G]``."""

    address: str
    user: str = "root"
    port: int = 22
    identity: str | None = None


@dataclass(frozen=True, slots=True)
class HostsTable:
    """The whole file."""

    clusters: dict[str, ClusterTable]
    groups: dict[str, tuple[str, ...]] = field(default_factory=dict)
    gateways: dict[str, GatewayTable] = field(default_factory=dict)
    known_hosts: str | None = None


@dataclass(frozen=True, slots=True)
class _PasswordTable:
    """A ``password`` table, which has exactly one of these keys."""

    env: str | None = None
    file: str | None = None
    command: tuple[str, ...] = ()


def decode(document: dict[str, Any]) -> HostsTable:
    """Convert a parsed hosts.toml into records. Raise SchemaError for the first invalid value."""
    return _DECODER.decode(document, HostsTable)


def check_value(keys: Keys, check: Callable[..., T], *args: object) -> T:
    """Return ``check(*args)``. Convert its ValueError into a SchemaError for the value at *keys*."""
    try:
        return check(*args)
    except ValueError as error:
        hint = "use HOST, HOST:PORT or [IPv6]:PORT" if check is parse_endpoint else ""
        raise SchemaError(keys, str(error), hint) from error


def _links(value: object) -> tuple[tuple[int, str], ...]:
    """Return link numbers and addresses, from a list that starts at link 0 or from a table keyed by link number."""
    if isinstance(value, list):
        value = {str(number): address for number, address in enumerate(value)}
    table = expect(value, "a list of addresses or a table of link numbers", dict)
    links: dict[int, str] = {}
    for number, address in _DECODER.decode(table, dict[str, str]).items():
        if not (number.isascii() and number.isdigit() and int(number) <= _MAX_LINK):
            raise SchemaError((number,), f"a corosync link number must be between 0 and {_MAX_LINK}")
        check_value((number,), check_host, address)
        if address in links.values():
            raise SchemaError((number,), f"{address} is already used by another link")
        links[int(number)] = address
    return tuple(sorted(links.items()))


def _password(value: object) -> PasswordSource:
    if value == "prompt":
        return PasswordSource()
    if not isinstance(value, dict) or len(value) != 1:
        # Never quote the value: it may be the password.
        raise SchemaError(
            (), 'must be "prompt" or a table with one of env, file or command; plain-text passwords are not allowed'
        )
    table = _DECODER.decode(value, _PasswordTable)
    if table.file is not None:
        return PasswordSource("file", (table.file,))
    if table.env is not None:
        if not table.env.isidentifier():
            raise SchemaError(("env",), "not a valid environment variable name")
        return PasswordSource("env", (table.env,))
    if not table.command:
        hint = 'give a program and its arguments, such as ["pass", "show", "bmc"]'
        raise SchemaError(("command",), "must not be empty", hint)
    return PasswordSource("command", table.command)


def _policy(value: object) -> Policy:
    policy = _DECODER.table(value, Policy, snapshots={})
    for name, number in _numbers(policy):
        if math.isnan(number) or number <= 0:
            raise SchemaError((name,), "must be greater than 0")
        if number > (maximum := _POLICY_MAXIMUMS.get(name, _DEFAULT_MAXIMUM)):
            raise SchemaError((name,), f"must be at most {maximum}")
    return policy


def _evidence(value: object) -> Level:
    text = _DECODER.decode(value, str)
    if text in (Level.E0, Level.E1):
        reason = f"evidence level {text} cannot confirm that a node is down: an isolated node is unresponsive too"
        raise SchemaError((), reason, "use E2, E3 or E4")
    if text not in tuple(Level):
        raise SchemaError((), f"{text!r} is not an evidence level", "use E2, E3 or E4")
    return Level(text)


def _snapshot_policy(value: object) -> SnapshotPolicy:
    policy = _DECODER.table(value, SnapshotPolicy, label="")
    for name, number in _numbers(policy):
        if number < 0:
            raise SchemaError((name,), "must not be negative")
    return policy


def _snapshot_policies(value: object) -> tuple[SnapshotPolicy, ...]:
    policies = _DECODER.decode(value, dict[str, SnapshotPolicy])
    return tuple(replace(policy, label=label) for label, policy in policies.items())


def _numbers(policy: Policy | SnapshotPolicy) -> Iterator[tuple[str, float]]:
    for policy_field in fields(policy):
        if type(value := getattr(policy, policy_field.name)) in (int, float):
            yield policy_field.name, value


_DECODER: Decoder = Decoder(
    {
        tuple[tuple[int, str], ...]: _links,
        PasswordSource: _password,
        Policy: _policy,
        Level: _evidence,
        SnapshotPolicy: _snapshot_policy,
        tuple[SnapshotPolicy, ...]: _snapshot_policies,
    }
)
