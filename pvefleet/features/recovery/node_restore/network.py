"""Fit the network configuration of a backup to the NICs of the new installation.

The NICs keep their new names, and the configuration is rewritten to use them. This needs no reboot, and cannot conflict
with the installer's own name pinning.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from parsers.errors import ParseError
from parsers.ip_addr import Interface
from pvefleet.facts.host.network import NetworkConfig, by_any_name, read_config
from pvefleet.features.recovery.backup.contents import BackupFile, HostFiles

_MAIN_FILE = "etc/network/interfaces"
_MAX_NAME = 15
_INHERIT_MAC = ("bridge", "bond", "vlan", "openvswitch")


@dataclass(frozen=True, slots=True)
class NetworkPlan:
    """The new name of each NIC by its old name, and the static addresses that the host will have."""

    nics: Mapping[str, str]
    addresses: tuple[str, ...]


def network_files(host: HostFiles | None) -> dict[str, BackupFile]:
    """Return the files that define the interfaces; none if the backup lacks the main file."""
    if host is None or _MAIN_FILE not in host.files:
        return {}
    return {path: file for path, file in host.files.items() if is_network_file(path)}


def is_network_file(path: str) -> bool:
    """Check whether the host file *path* defines interfaces."""
    return path == _MAIN_FILE or path.startswith(f"{_MAIN_FILE}.d/")


def _config(files: Mapping[str, BackupFile]) -> NetworkConfig:
    texts = {path: re.sub(r"(?m)^\s*#.*", "", file.data.decode("latin-1")) for path, file in files.items()}
    return read_config("".join(f"#in /{path}\n{text}\n" for path, text in texts.items()))


def _hardware_mac(interface: Interface) -> str | None:
    """Return the address by which the backup knows a NIC. All ports of a bond have the same current address."""
    return interface.permanent_mac or interface.mac


def is_same_hardware(host: HostFiles | None, interfaces: Sequence[Interface]) -> bool:
    """Check that the new installation has a NIC that the old server used, so that the old one cannot be running.

    An unused NIC proves nothing: the USB NIC of some BMCs has the same MAC address on every server.
    """
    nics = (host.nics if host else None) or ()
    old = {nic.mac for nic in nics if nic.kind not in _INHERIT_MAC and (nic.master or nic.addresses)}
    return any(_hardware_mac(interface) in old for interface in interfaces if interface.kind not in _INHERIT_MAC)


def plan_network(
    host: HostFiles, interfaces: Sequence[Interface], chosen: Mapping[str, str], *, has_ovs: bool
) -> tuple[NetworkPlan, list[str]]:
    """Return the plan and what prevents it. *chosen* is the operator's mapping, which overrides the MAC addresses."""
    try:
        config = _config(network_files(host))
    except ParseError as error:
        return NetworkPlan({}, ()), [f"/{_MAIN_FILE} in the backup cannot be parsed: {error.reason}"]
    candidates = tuple(interface for interface in interfaces if interface.mac and interface.kind not in _INHERIT_MAC)
    by_name, by_mac = by_any_name(candidates), {_hardware_mac(interface): interface for interface in candidates}
    macs = {name: nic.mac for nic in host.nics or () for name in (*nic.altnames, nic.name)}
    known, used = config.nics(*config.stanzas), set(config.nics(*config.auto)) - config.hotplug
    problems = [
        f"--nic {old}: the backup has no such NIC; it has {', '.join(known)}" for old in chosen if old not in known
    ]
    nics: dict[str, str] = {}
    for old in known:
        # An older backup has no MAC addresses, so only the name can identify a NIC.
        by_backup = by_mac.get(macs[old]) if old in macs else by_name.get(old)
        if new := by_name.get(chosen[old]) if old in chosen else by_backup:
            nics[old] = new.name
        elif old in chosen:
            problems.append(f"--nic {old}={chosen[old]}: the host has no NIC {chosen[old]}")
        elif old in used and (old in macs or host.nics is None):
            problems.append(f"no NIC of the host matches {old}" + (f" ({macs[old]})" if old in macs else ""))
    for new_name in sorted(set(nics.values())):
        if len(users := [old for old in nics if nics[old] == new_name and old in used]) > 1:
            problems.append(f"{' and '.join(users)} would both be {new_name}")
    vlans = (name.partition(".") for name in config.stack(*config.auto))
    renamed = (f"{nics[nic]}.{tag}" for nic, dot, tag in vlans if dot and nic in nics)
    problems += [f"the VLAN name {name} exceeds {_MAX_NAME} characters" for name in renamed if len(name) > _MAX_NAME]
    if not has_ovs and any(config.words(name, "ovs-type") for name in config.stanzas):
        problems.append("the configuration uses Open vSwitch, but the package openvswitch-switch is not installed")
    # The rest was no Ethernet NIC of the old host: InfiniBand, a tunnel that a hook creates, or a removed NIC.
    absent = set(known) - nics.keys() - macs.keys() if host.nics is not None else set()
    present = (name for name in config.stack(*config.auto) if name not in absent)
    addresses = (address for name in present for address in config.addresses(name))
    return NetworkPlan(nics, tuple(dict.fromkeys(addresses))), problems


def with_new_names(files: Mapping[str, BackupFile], nics: Mapping[str, str]) -> dict[str, BackupFile]:
    """Return *files* with all NICs renamed at once, also in VLAN names such as ``eno1.20`` and in hook commands."""

    def rename(word: re.Match[str]) -> str:
        return nics.get(word[0], word[0])

    return {
        path: BackupFile(re.sub(r"[\w-]+", rename, file.data.decode("latin-1")).encode("latin-1"), file.mode)
        for path, file in files.items()
    }
