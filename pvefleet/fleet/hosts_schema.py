"""The schema of hosts.toml and its strict decoding: unknown keys are rejected, and only quoted numbers are converted.

:mod:`pvefleet.fleet.inventory` checks the relations between values, such as duplicate names and unknown group members.
"""

from __future__ import annotations

import difflib
import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import MISSING, dataclass, field, fields
from functools import partial
from typing import Any, Literal, TypeVar

from pvefleet.core.evidence_level import Level
from pvefleet.core.inventory import MAX_TIMEOUT_SECONDS, PasswordSource, Policy, SnapshotPolicy
from pvefleet.fleet.addresses import check_host, parse_endpoint
from pvefleet.fleet.toml_file import unquote_number

T = TypeVar("T")
Keys = tuple[str, ...]
"""The path of keys to a value."""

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


class SchemaError(ValueError):
    """A value in hosts.toml is invalid.

    *other* is the key path of a conflicting value. For an unknown key, *known* lists the keys that are valid there.
    """

    def __init__(self, keys: Keys, reason: str, hint: str = "", *, other: Keys = (), known: Iterable[str] = ()) -> None:
        super().__init__(reason)
        self.keys = keys
        self.reason = reason
        self.hint = hint
        self.other = other
        self.known = tuple(known)


def decode(document: dict[str, Any]) -> HostsTable:
    """Convert a parsed hosts.toml into records. Raise SchemaError for the first invalid value."""
    return decode_as(HostsTable, document)


def decode_as(kind: type[T], document: dict[str, Any]) -> T:
    """Convert a parsed TOML document into the dataclass *kind*, whose annotations define the schema."""
    table: T = _table(kind, document, ())
    return table


def check_value(keys: Keys, check: Callable[..., T], *args: object) -> T:
    """Return ``check(*args)``. Convert its ValueError into a SchemaError for the value at *keys*."""
    try:
        return check(*args)
    except ValueError as error:
        hint = "use HOST, HOST:PORT or [IPv6]:PORT" if check is parse_endpoint else ""
        raise SchemaError(keys, str(error), hint) from error


def suggest_similar(name: str, candidates: Iterable[str]) -> str:
    """Return ``did you mean NAME?`` for the closest of *candidates*, or an empty string if none is close."""
    close = difflib.get_close_matches(name, list(candidates), n=1, cutoff=0.6)
    return f"did you mean {close[0]}?" if close else ""


_TOML_TYPES = {
    str: "a string",
    bool: "a boolean",
    int: "an integer",
    float: "a decimal number",
    list: "a list",
    dict: "a table",
}


def _wrong_type(value: object, wanted: str, keys: Keys) -> SchemaError:
    return SchemaError(keys, f"must be {wanted}, not {_TOML_TYPES.get(type(value), 'a date or time')}")


def _table(kind: type[Any], value: object, keys: Keys, **stated: object) -> Any:
    """Convert a table into the dataclass *kind*. Fields in *stated* are set by the caller and are not valid keys."""
    if not isinstance(value, dict):
        raise _wrong_type(value, "a table", keys)
    known = {record_field.name: record_field for record_field in fields(kind) if record_field.name not in stated}
    _refuse_unknown(value, known, keys)
    filled = dict(stated)
    for name, record_field in known.items():
        if name in value:
            filled[name] = _READERS[str(record_field.type).removesuffix(" | None")](value[name], (*keys, name))
        elif record_field.default is MISSING and record_field.default_factory is MISSING:
            raise SchemaError((*keys, name), "required key is missing")
    return kind(**filled)


def _refuse_unknown(table: dict[str, Any], known: Iterable[str], keys: Keys) -> None:
    if others := table.keys() - set(known):
        extra = min(others)
        hint = suggest_similar(extra, known) or f"known keys: {', '.join(known)}"
        raise SchemaError((*keys, extra), "unknown key", hint, known=known)


def _tables(read: Callable[[Any, Keys], T], value: object, keys: Keys) -> dict[str, T]:
    if not isinstance(value, dict):
        raise _wrong_type(value, "a table", keys)
    return {name: read(item, (*keys, name)) for name, item in value.items()}


def _scalar(kind: type, wanted: str, value: object, keys: Keys) -> object:
    if kind in (int, float):
        value = unquote_number(value)
    if kind is float and type(value) is int:
        return float(value)
    if type(value) is not kind:
        raise _wrong_type(value, wanted, keys)
    return value


def _strings(value: object, keys: Keys) -> tuple[str, ...]:
    if not isinstance(value, list):
        raise _wrong_type(value, "a list", keys)
    for item in value:
        if not isinstance(item, str):
            raise _wrong_type(item, "a list of quoted strings", keys)
    return tuple(value)


def _links(value: object, keys: Keys) -> tuple[tuple[int, str], ...]:
    """Return link numbers and addresses, from a list that starts at link 0 or from a table keyed by link number."""
    if isinstance(value, list):
        value = {str(number): address for number, address in enumerate(value)}
    if not isinstance(value, dict):
        raise _wrong_type(value, "a list of addresses or a table of link numbers", keys)
    links: dict[int, str] = {}
    for number, address in value.items():
        if not isinstance(address, str):
            raise _wrong_type(address, "quoted addresses", keys)
        if not (number.isascii() and number.isdigit() and int(number) <= _MAX_LINK):
            raise SchemaError((*keys, number), f"a corosync link number must be between 0 and {_MAX_LINK}")
        check_value((*keys, number), check_host, address)
        if address in links.values():
            raise SchemaError((*keys, number), f"{address} is already used by another link")
        links[int(number)] = address
    return tuple(sorted(links.items()))


def _password(value: object, keys: Keys) -> PasswordSource:
    if value == "prompt":
        return PasswordSource()
    if not isinstance(value, dict) or len(value) != 1:
        # Never quote the value: it may be the password.
        raise SchemaError(
            keys, 'must be "prompt" or a table with one of env, file or command; plain-text passwords are not allowed'
        )
    _refuse_unknown(value, ("env", "file", "command"), keys)
    if "command" in value:
        command = _strings(value["command"], (*keys, "command"))
        if not command:
            hint = 'give a program and its arguments, such as ["pass", "show", "bmc"]'
            raise SchemaError((*keys, "command"), "must not be empty", hint)
        return PasswordSource("command", command)
    kind: Literal["env", "file"] = "env" if "env" in value else "file"
    text = _READERS["str"](value[kind], (*keys, kind))
    if kind == "env" and not text.isidentifier():
        raise SchemaError((*keys, "env"), "not a valid environment variable name")
    return PasswordSource(kind, (text,))


def _policy(value: object, keys: Keys) -> Policy:
    policy: Policy = _table(Policy, value, keys, snapshots=())
    for name, number in _numbers(policy):
        if math.isnan(number) or number <= 0:
            raise SchemaError((*keys, name), "must be greater than 0")
        if number > (maximum := _POLICY_MAXIMUMS.get(name, _DEFAULT_MAXIMUM)):
            raise SchemaError((*keys, name), f"must be at most {maximum}")
    return policy


def _evidence(value: object, keys: Keys) -> Level:
    text = _READERS["str"](value, keys)
    if text in (Level.E0, Level.E1):
        reason = f"evidence level {text} cannot confirm that a node is down: an isolated node is unresponsive too"
        raise SchemaError(keys, reason, "use E2, E3 or E4")
    if text not in tuple(Level):
        raise SchemaError(keys, f"{text!r} is not an evidence level", "use E2, E3 or E4")
    return Level(text)


def _snapshots(value: object, keys: Keys) -> tuple[SnapshotPolicy, ...]:
    def series(table: object, keys: Keys) -> SnapshotPolicy:
        policy: SnapshotPolicy = _table(SnapshotPolicy, table, keys, label=keys[-1])
        for name, number in _numbers(policy):
            if number < 0:
                raise SchemaError((*keys, name), "must not be negative")
        return policy

    return tuple(_tables(series, value, keys).values())


def _numbers(policy: Policy | SnapshotPolicy) -> Iterator[tuple[str, float]]:
    for policy_field in fields(policy):
        if type(value := getattr(policy, policy_field.name)) in (int, float):
            yield policy_field.name, value


_READERS: dict[str, Callable[[Any, Keys], Any]] = {
    "str": partial(_scalar, str, "a quoted string"),
    "bool": partial(_scalar, bool, "true or false"),
    "int": partial(_scalar, int, "an integer"),
    "float": partial(_scalar, float, "a number"),
    "tuple[str, ...]": _strings,
    "dict[str, tuple[str, ...]]": partial(_tables, _strings),
    "dict[str, GatewayTable]": partial(_tables, partial(_table, GatewayTable)),
    "dict[str, ClusterTable]": partial(_tables, partial(_table, ClusterTable)),
    "dict[str, StandbyTable]": partial(_tables, partial(_table, StandbyTable)),
    "dict[str, str]": partial(_tables, partial(_scalar, str, "a quoted string")),
    "Policy": _policy,
    "Level": _evidence,
    "tuple[SnapshotPolicy, ...]": _snapshots,
    "dict[str, NodeTable]": partial(_tables, partial(_table, NodeTable)),
    "tuple[tuple[int, str], ...]": _links,
    "BmcTable": partial(_table, BmcTable),
    "PasswordSource": _password,
}
"""Maps a field's annotation to the function that decodes its value."""
