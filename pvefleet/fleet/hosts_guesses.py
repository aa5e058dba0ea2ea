"""Guess what the operator meant by an invalid line of hosts.toml. The most likely guesses come first."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from difflib import SequenceMatcher, get_close_matches
from typing import Any

from pvefleet.core.evidence_level import Level
from pvefleet.core.inventory import Policy
from pvefleet.fleet.addresses import is_ip
from pvefleet.fleet.hosts_schema import SchemaError
from pvefleet.fleet.toml_lines import Keys, value_at

_ADDRESSES = ("address", "alternatives", "links")
_ADDRESS_SYNONYMS = frozenset({"addr", "host", "hostname", "ip"})
"""Keys that other tools use for an address."""
_BOOLEANS = {"true": True, "yes": True, "on": True, "1": True, "false": False, "no": False, "off": False, "0": False}
_MIN_SIMILARITY = 0.6


@dataclass(frozen=True, slots=True)
class Correction:
    """A guessed correction: *value* at *keys*."""

    keys: Keys
    value: Any


def guess_corrections(document: dict[str, Any], problem: SchemaError, value: Any) -> Iterator[Correction]:
    """Yield possible corrections for the *value* that caused *problem*."""
    yield from _guess_keys(document, problem, value)
    yield from _guess_values(document, problem.keys, value)


def _guess_keys(document: dict[str, Any], problem: SchemaError, value: Any) -> Iterator[Correction]:
    """Yield other names and locations for an unknown key."""
    *parent_keys, last = keys = problem.keys
    if not problem.known:
        return
    for name in get_close_matches(last.lower(), problem.known):
        yield Correction((*parent_keys, name), value)
    if "address" in problem.known and (last.lower() in _ADDRESS_SYNONYMS or (isinstance(value, str) and is_ip(value))):
        yield Correction((*parent_keys, "address"), value)
    cluster_names = [name for name in _names_in_table(document, "clusters") if name != "nodes"]
    nodes = ("clusters", cluster_names[0] if len(cluster_names) == 1 else "NAME", "nodes")
    locations: list[Keys] = []
    if len(keys) == 1:
        locations = [("clusters", last), (*nodes, last), nodes]
    elif keys[:2] == ("clusters", "nodes"):
        locations = [(*nodes, last)]
    elif keys[0] == "clusters" and len(keys) == 3:
        locations = [(*parent_keys, "nodes", last)]
    for location in locations:
        yield Correction((*location, "address"), value) if isinstance(value, str) else Correction(location, value)


def _guess_values(document: dict[str, Any], keys: Keys, value: Any) -> Iterator[Correction]:
    """Yield corrections for a value: the same value as another type, and valid values that resemble it."""
    field = next((key for key in reversed(keys) if not key.isdecimal()), "")
    if isinstance(value, str) and keys[-2:-1] == ("nodes",):
        yield Correction((*keys, "address"), value)
        yield Correction((*keys, "address"), _extract_address(value, port=True))
    if keys[-2:-1] == ("links",) and (number := re.search(r"\D([0-7])\Z", keys[-1])):
        yield Correction((*keys[:-1], number[1]), value)
    for converted in _converted(value, field):
        yield Correction(keys, converted)
    names = _valid_names(document, keys, field)
    if isinstance(value, list):
        yield Correction(keys, [_closest_valid(item, field, names) for item in value])
        if field == "nodes":
            yield Correction(keys, {str(name): {"address": str(name)} for name in value})
    else:
        yield Correction(keys, _closest_valid(value, field, names))
    defaults: dict[str, object] = {"evidence": "E3", "type": "redfish", "port": 22, "password": "prompt"}
    if "bmc" not in keys:
        defaults["user"] = "root"
    if keys[-2:-1] == ("policy",):
        defaults |= {name: default for name in Policy.__slots__ if (default := getattr(Policy(), name)) is not None}
    if field in defaults:
        yield Correction(keys, defaults[field])


def _converted(value: Any, field: str) -> Iterator[Any]:
    if isinstance(value, str):
        text = value.strip()
        yield text
        if re.fullmatch(r"-?\d{1,18}", text):
            yield int(text)
        if re.fullmatch(r"[1-9]\d{0,2}(?:,\d{3}){1,5}", text):
            yield int(text.replace(",", ""))
        elif re.fullmatch(r"\d{1,18}[.,]\d{1,18}", text):
            yield float(text.replace(",", "."))
        if text.lower() in _BOOLEANS:
            yield _BOOLEANS[text.lower()]
        yield [part for part in re.split(r"[\s,;]+", text) if part]
    elif isinstance(value, bool):
        return
    elif isinstance(value, int | float):
        yield str(value)
        if isinstance(value, float) and value.is_integer():
            yield int(value)
        if value in (0, 1):
            yield bool(value)
    elif isinstance(value, list):
        if len(value) == 1:
            yield value[0]
        yield [item if isinstance(item, str) else str(item) for item in value]
        if field.endswith("_exempt"):
            yield ",".join(map(str, value))


def _valid_names(document: dict[str, Any], keys: Keys, field: str) -> tuple[str, ...]:
    """Return the names that are valid values at *keys*."""
    if keys[0] == "groups":
        return tuple(
            name
            for cluster in _names_in_table(document, "clusters")
            for name in _names_in_table(document, "clusters", cluster, "nodes")
        )
    if field == "gateway":
        return _names_in_table(document, "gateways")
    return {"type": ("ipmitool", "redfish"), "evidence": tuple(Level)[2:]}.get(field, ())


def _names_in_table(document: dict[str, Any], *keys: str) -> tuple[str, ...]:
    """Return the names in the table at *keys*."""
    return tuple(found) if isinstance(found := value_at(document, keys), dict) else ()


def _closest_valid(value: Any, field: str, names: Sequence[str]) -> Any:
    """Return the name that is closest to *value*, or the address or user name in it, or else *value* itself."""
    if not isinstance(value, str) or value in names:
        return value
    if field in _ADDRESSES:
        return _extract_address(value, port=field != "links")
    if field == "user":
        return value.strip().partition("@")[0]
    (best, nearest), (next_best, _), *_ = (
        *sorted(((SequenceMatcher(None, value.lower(), name.lower()).ratio(), name) for name in names), reverse=True),
        (0.0, ""),
        (0.0, ""),
    )
    # Do not guess if two names are equally close.
    return nearest if best >= _MIN_SIMILARITY and best > next_best else value


def _extract_address(text: str, *, port: bool) -> str:
    """Extract the address from a URL, from the output of ``ip addr`` or from ``USER@HOST``."""
    text = re.sub(r"^\w+://", "", text.strip()).rpartition("@")[2].partition("/")[0].replace(",", ".")
    host, colon, number = text.partition(":")
    if is_ip(text) or ":" in number:
        return text
    keep_port = port and number.isdecimal() and 0 < int(number) < 65536 and number != "8006"
    return f"{host.strip('[]')}{colon}{number}" if keep_port else host.strip("[]")
