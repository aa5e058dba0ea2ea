"""Compare the corosync.conf files with the running corosync key by key, and determine what resolves each difference."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from parsers.corosync_cmapctl import CmapDump
from parsers.corosync_conf import CorosyncConf, Section
from parsers.corosync_quorumtool import QuorumStatus
from parsers.errors import ParseError
from pvefleet.facts.quorum.corosync import SETTINGS
from pvefleet.features.corosync.report import DriftRow, Waits
from pvefleet.features.corosync.totem_keys import INTERFACE_KEYS, TOTEM_KEYS
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.quorum.timers import LINK_NUMBER_KEYS, configured_timers, interface_number, running_timers
from pvefleet.model.quorum.totem import Applies

_FLAGS = {
    "quorum.wait_for_all": "WaitForAll",
    "quorum.last_man_standing": "LastManStanding",
    "quorum.auto_tie_breaker": "AutoTieBreaker",
    "quorum.allow_downscale": "AllowDownscale",
}
"""Startup options and their votequorum flags. A reload changes only cmap, so only the flags show what is in effect."""
_STARTUP_KEYS = frozenset(
    {
        *(f"totem.{key.name}" for key in TOTEM_KEYS.values() if key.applies is Applies.RESTART),
        "totem.version",
        "totem.cluster_name",
        "totem.transport",
        "totem.ip_dscp",
        "totem.threads",
        *_FLAGS,
        "quorum.provider",
        "quorum.last_man_standing_window",
        "quorum.auto_tie_breaker_node",
    }
)
"""Keys that corosync reads only at startup."""
_LINK_STARTUP_KEYS = frozenset({"knet_transport", "mcastaddr", "mcastport"})
_INTERFACE = re.compile(r"totem\.interface\.([0-9])\.(\w+)")
_NODE = re.compile(r"nodelist\.node\.([0-9]+)\.(\w+)")
_ADDRESS = re.compile(r"\.ring[0-7]_addr$")
_IGNORED_KEYS = re.compile(r"totem\.config_version|totem\.interface\.[0-9]+\.bindnetaddr")
"""Ignored keys. The version is checked separately, and each node replaces ``bindnetaddr`` with its own address."""
_SETTINGS_KEYS = ("logging.", "node.", "quorum.")
"""The prefixes of the runtime values that only the section ``settings`` reads. A recording may lack that section."""


def flatten_conf(conf: CorosyncConf) -> dict[str, str]:
    """Return all settings by path, such as ``totem.interface.1.knet_pong_count`` or ``node.pve01.name``."""
    settings: dict[str, str] = {}
    for name in ("totem", "quorum", "logging"):
        _flatten(conf.find(name) or Section(name, ()), name, settings)
    for node in conf.section("nodelist").sections("node"):
        name = node.get("name") or node.get("nodeid") or "?"
        settings.update({f"node.{name}.{key}": value for key, value in node.settings()})
    return settings


def _flatten(section: Section, path: str, settings: dict[str, str]) -> None:
    for key, value in section.settings():
        if not (path.startswith("totem.interface") and key in LINK_NUMBER_KEYS):
            settings[f"{path}.{key}"] = value
    for item in section.items:
        if isinstance(item, Section) and path != "logging":
            inner = f"{path}.{item.name}"
            _flatten(item, f"{inner}.{interface_number(item)}" if item.name == "interface" else inner, settings)


def flatten_cmap(cmap: CmapDump) -> dict[str, str]:
    """Return the running configuration with the same paths as :func:`flatten_conf`, without corosync's runtime keys."""
    settings: dict[str, str] = {}
    for entry in cmap.entries:
        value = entry.value.rstrip()
        match = _NODE.fullmatch(entry.key)
        if match is not None:
            position = f"nodelist.node.{match[1]}"
            name = cmap.get(f"{position}.name") or cmap.get(f"{position}.nodeid") or match[1]
            settings[f"node.{name.rstrip()}.{match[2]}"] = value
        elif entry.key.startswith(("totem.", "quorum.", "logging.")):
            settings[entry.key] = value
    return settings


def drift_rows(cluster: Cluster) -> tuple[DriftRow, ...]:
    """Return each setting that differs between the newest configuration, a node's file and its running corosync.

    Nodes with the same difference share a row. A node that could not be read has no rows.
    """
    record = cluster.corosync_conf
    if record is None:
        return ()
    wanted = flatten_conf(record.conf)
    rows: dict[tuple[str, Waits, str | None, str | None, str | None], list[str]] = {}
    unread_keys = _SETTINGS_KEYS if SETTINGS.name in cluster.not_recorded else ()
    for node in cluster.responding_nodes:
        for key, waits, local, runtime in _node_drift(node, wanted):
            if waits is not Waits.COPY and runtime is None and key.startswith(unread_keys):
                continue
            rows.setdefault((key, waits, wanted.get(key), local, runtime), []).append(node.name)
    return tuple(DriftRow(key, waits, tuple(nodes), *values) for (key, waits, *values), nodes in rows.items())


def _node_drift(node: ClusterNode, wanted: Mapping[str, str]) -> Iterator[tuple[str, Waits, str | None, str | None]]:
    file, cmap = node.conf_running_file.or_none, node.cmap.or_none
    if file is None:
        return
    local = flatten_conf(file.conf)
    runtime = flatten_cmap(cmap) if cmap else {}
    by_flags = _options_from_flags(file.conf, node.quorum.value) if node.quorum.or_none else {}
    for key in dict.fromkeys((*wanted, *local, *filter(_configurable, runtime))):
        if _IGNORED_KEYS.fullmatch(key):
            continue
        in_file, in_effect = local.get(key), by_flags.get(key, runtime.get(key))
        if not _same(in_file, wanted.get(key)):
            yield key, Waits.COPY, in_file, in_effect
        elif runtime and not _same(in_file, in_effect):
            yield key, _required_action(key, moved=in_file is not None and in_effect is not None), in_file, in_effect
    if cmap:
        yield from _stale_link_timers(file.conf, cmap, runtime, local)


def _configurable(key: str) -> bool:
    """Return whether a cmap key can only come from corosync.conf. corosync computes and adds other keys itself."""
    match = _INTERFACE.fullmatch(key)
    if match is not None:
        return match[2] in INTERFACE_KEYS
    return key.removeprefix("totem.") in TOTEM_KEYS or key.startswith(("quorum.", "node."))


def _same(first: str | None, second: str | None) -> bool:
    if first is not None and second is not None and first.isdecimal() and second.isdecimal():
        return int(first) == int(second)
    return first == second


def _required_action(key: str, *, moved: bool) -> Waits:
    if moved and key.startswith("node.") and _ADDRESS.search(key):
        return Waits.REFUSED
    match = _INTERFACE.fullmatch(key)
    if key in _STARTUP_KEYS or (match is not None and match[2] in _LINK_STARTUP_KEYS):
        return Waits.RESTART
    return Waits.RELOAD


def _options_from_flags(conf: CorosyncConf, status: QuorumStatus) -> dict[str, str | None]:
    """Return the startup options in effect according to votequorum's flags, spelled as in the file if both agree."""
    quorum = conf.find("quorum")
    values: dict[str, str | None] = {}
    for key, flag in _FLAGS.items():
        written = quorum.get(key.removeprefix("quorum.")) if quorum else None
        # two_node and a tie breaker imply wait_for_all unless it is set explicitly.
        if written is None and key == "quorum.wait_for_all":
            continue
        on = flag in status.flags
        values[key] = written if (written == "1") == on else str(int(on))
    return values


def _stale_link_timers(
    conf: CorosyncConf, cmap: CmapDump, runtime: Mapping[str, str], local: Mapping[str, str]
) -> Iterator[tuple[str, Waits, str | None, str | None]]:
    """Yield the link timers that still have their values from before the last reload."""
    actual = running_timers(cmap)
    try:
        expected = configured_timers(conf, actual.nodes if actual else None)
    except ParseError:
        return
    if actual is None or actual.token != expected.token:
        return
    by_link = {link.link: link for link in actual.links}
    for link in expected.links:
        actual_link = by_link.get(link.link, link)
        for key in ("ping_timeout", "ping_interval"):
            value, actual_value = getattr(link, key), getattr(actual_link, key)
            path = f"totem.interface.{link.link}.knet_{key}"
            if value != actual_value and _same(local.get(path), runtime.get(path)):
                yield path, Waits.NEXT_RELOAD, str(value), str(actual_value)
