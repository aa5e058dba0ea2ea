"""The ``totem`` settings that ``cluster.set-totem`` may change, with their valid values and when they take effect.

Whether a setting applies live or needs a restart was determined from corosync's source and by testing. A reload accepts
a key that is read only at startup, either silently or with a notice in the journal, but the key has no effect.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from pvefleet.core.errors import UsageError
from pvefleet.model.quorum.totem import Applies

_MIN_MS = 30
"""corosync rejects timeouts below 3 ticks of 10 ms."""
_MAX_MS = 60_000
"""Upper limit for all timeouts: an HA node self-fences after 60 s without quorum."""
_MAX_LINKS = 8
UNUSED_WITH_KNET = "downcheck"
"""The setting that only corosync's older transports use. Proxmox VE uses knet."""
_CRYPTO = (
    "since corosync 3.1, a reload applies this setting on all nodes and isolates any node that misses the reload. "
    "Edit /etc/pve/corosync.conf manually while all nodes are online"
)
_INTERFACE = re.compile(r"interface\.([^.]*)\.(.+)")
_INTEGER = re.compile(r"[0-9]{1,10}")


@dataclass(frozen=True, slots=True)
class TotemKey:
    """A supported setting. Its value is a number from *lowest* to *highest*, or one of *choices*."""

    name: str
    meaning: str
    lowest: int = 0
    highest: int = 0
    unit: str = ""
    choices: tuple[str, ...] = ()
    applies: Applies = Applies.LIVE

    @property
    def valid_values(self) -> str:
        """A description of the valid values, for error messages."""
        if self.choices:
            return " or ".join(self.choices)
        return f"a whole number from {self.lowest} to {self.highest}{f' {self.unit}' if self.unit else ''}"


def _ms(name: str, meaning: str, lowest: int = _MIN_MS, *, applies: Applies = Applies.LIVE) -> TotemKey:
    return TotemKey(name, meaning, lowest, _MAX_MS, "ms", applies=applies)


_TOTEM = (
    _ms("token", "the base token timeout, before token_coefficient is added", 100),
    TotemKey("token_coefficient", "the time added to the token timeout per node beyond the second", 0, 10_000, "ms"),
    TotemKey("token_warning", "the percentage of the token timeout after which a warning is logged", 0, 100, "%"),
    _ms("token_retransmit", "the time after which the token is retransmitted"),
    TotemKey("token_retransmits_before_loss_const", "the number of retransmits before the token is lost", 1, 100),
    _ms("hold", "the time for which a node may hold the token while the ring is idle", 14),
    _ms("join", "the time to wait for join messages"),
    TotemKey("send_join", "the maximum random delay before a join message is sent", 0, _MAX_MS, "ms"),
    _ms("consensus", "the timeout for agreeing on a new membership; the default is 1.2 times the token timeout"),
    _ms("merge", "the interval between checks for other partitions"),
    _ms(UNUSED_WITH_KNET, "the interval between checks of a network interface that is down; not used with knet"),
    TotemKey("fail_recv_const", "the number of token rotations with missing messages before a failure", 1, 100_000),
    TotemKey("seqno_unchanged_const", "the number of idle token rotations before the token is held", 1, 100_000),
    TotemKey("miss_count_const", "the number of times a message is missed before it is retransmitted", 1, 1000),
    TotemKey(
        "heartbeat_failures_allowed",
        "the number of missed heartbeats that is tolerated; 0 disables heartbeats",
        0,
        100,
        applies=Applies.RESTART,
    ),
    _ms("max_network_delay", "the maximum packet delay that heartbeats allow for", applies=Applies.RESTART),
    TotemKey("window_size", "the maximum number of messages per token rotation", 1, 10_000),
    TotemKey("max_messages", "the number of messages that a node may send per token; at most 256000 / MTU", 1, 170),
    TotemKey("knet_pmtud_interval", "the interval between path MTU discovery runs", 1, 3600, "s"),
    TotemKey("block_unlisted_ips", "the option to drop packets from unlisted addresses", choices=("yes", "no")),
    TotemKey("link_mode", "the link selection mode", choices=("passive", "active", "rr"), applies=Applies.RESTART),
    TotemKey(
        "ip_version",
        "the address family that is used to resolve hostnames",
        choices=("ipv4", "ipv6", "ipv4-6", "ipv6-4"),
        applies=Applies.RESTART,
    ),
    TotemKey("netmtu", "the MTU of the network", 576, 65_536, "bytes", applies=Applies.RESTART),
)
_INTERFACES = (
    TotemKey("knet_link_priority", "the link's priority; passive mode uses the link with the highest value", 0, 255),
    TotemKey("knet_ping_interval", "the interval between knet pings", 10, _MAX_MS, "ms"),
    TotemKey("knet_ping_timeout", "the time without a reply after which a link is down", 20, _MAX_MS, "ms"),
    TotemKey("knet_ping_precision", "the number of samples in the average latency", 1, 100_000),
    TotemKey("knet_pong_count", "the number of consecutive replies after which a link is up", 1, 100),
)

TOTEM_KEYS: Mapping[str, TotemKey] = {key.name: key for key in _TOTEM}
"""Settings of the ``totem`` section itself."""
INTERFACE_KEYS: Mapping[str, TotemKey] = {key.name: key for key in _INTERFACES}
"""Per-link settings, written as ``interface.N.KEY``."""

UNSUPPORTED_KEYS: Mapping[str, str] = {
    "version": "the totem version is always 2",
    "config_version": "the version is increased automatically with every change",
    "cluster_name": "a cluster cannot be renamed, because certificates, the QDevice and hosts.toml depend on its name",
    "transport": "Proxmox VE supports only the knet transport",
    "secauth": _CRYPTO,
    "crypto_cipher": _CRYPTO,
    "crypto_hash": _CRYPTO,
    "crypto_model": _CRYPTO,
    "keyfile": _CRYPTO,
    "nodeid": "the ID of a node is permanent",
    "interface.N.linknumber": "use cluster.add-link, cluster.remove-link or cluster.change-link",
    "interface.N.mcastport": (
        "corosync reads the port only at startup, and all nodes must use the same port. "
        "Remove the link and add it again"
    ),
    "interface.N.bindnetaddr": "link addresses are defined in the nodelist. Use cluster.change-link",
    "interface.N.knet_transport": "corosync rejects a reload that changes it. Remove the link and add it again",
}
"""Valid corosync settings that ``cluster.set-totem`` does not change, each with the reason."""


@dataclass(frozen=True, slots=True)
class RequestedSetting:
    """A parsed ``--set name=value`` for a link or for ``totem`` itself. A *value* of None removes the setting."""

    name: str
    key: TotemKey
    link: int | None
    value: str | None


def parse_settings(texts: Iterable[str]) -> tuple[RequestedSetting, ...]:
    """Parse the ``--set`` values. Each is ``key=value``, or ``key=`` to remove the setting."""
    wanted: list[RequestedSetting] = []
    for text in texts:
        name, equals, value = text.partition("=")
        name, value = name.strip(), value.strip()
        if not equals or not name:
            hint = "example: --set token=5000. An empty value removes the setting: --set consensus="
            raise UsageError(f"invalid --set {text!r}: expected KEY=VALUE", hint=hint)
        if any(setting.name == name for setting in wanted):
            raise UsageError(f"--set {name} is given more than once")
        key, link = lookup_setting(name)
        if value:
            _validate_value(name, key, value)
        wanted.append(
            RequestedSetting(name, key, link, str(int(value)) if value and not key.choices else value or None)
        )
    if not wanted:
        raise UsageError("no corosync setting was given", hint="example: --set token=5000")
    return tuple(wanted)


def lookup_setting(name: str) -> tuple[TotemKey, int | None]:
    """Return the definition of the setting *name* and its link number, which is None for a ``totem`` setting."""
    match = _INTERFACE.fullmatch(name)
    if match is None:
        if name in TOTEM_KEYS:
            return TOTEM_KEYS[name], None
        raise _unknown_setting_error(name, name, "")
    if not match[1].isdecimal() or int(match[1]) >= _MAX_LINKS:
        raise UsageError(
            f"invalid link number {match[1]!r}: expected 0 to {_MAX_LINKS - 1}",
            hint="example: interface.1.knet_pong_count",
        )
    if match[2] in INTERFACE_KEYS:
        return INTERFACE_KEYS[match[2]], int(match[1])
    raise _unknown_setting_error(name, f"interface.N.{match[2]}", match[1])


def _unknown_setting_error(name: str, general: str, link: str) -> UsageError:
    if general in UNSUPPORTED_KEYS:
        return UsageError(f"cannot change {name} with --set: {UNSUPPORTED_KEYS[general]}")
    if general in INTERFACE_KEYS:
        return UsageError(f"{name} is a per-link setting and needs a link number", hint=f"example: interface.0.{name}")
    names = [*TOTEM_KEYS, *(f"interface.{link or 'N'}.{key}" for key in INTERFACE_KEYS)]
    suggestions = difflib.get_close_matches(name, names, n=3, cutoff=0.6)
    # corosync silently accepts any key, so a misspelled one would appear to be set but have no effect.
    hint = f"did you mean {' or '.join(suggestions)}?" if suggestions else f"supported settings: {', '.join(names)}"
    return UsageError(f"unknown or unsupported corosync setting: {name}", hint=hint)


def _validate_value(name: str, key: TotemKey, value: str) -> None:
    if "#" in value:
        raise UsageError(
            f"invalid value for {name}: corosync would read '#' as part of the value and fail to start",
            hint="remove the comment from the value; in corosync.conf, comments must be on separate lines",
        )
    if key.choices:
        fits = value in key.choices
    else:
        fits = bool(_INTEGER.fullmatch(value)) and key.lowest <= int(value) <= key.highest
    if not fits:
        raise UsageError(
            f"invalid value {value!r} for {name}: expected {key.valid_values}", hint=f"{name} is {key.meaning}"
        )
