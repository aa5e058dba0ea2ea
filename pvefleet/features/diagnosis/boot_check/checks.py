"""Run all checks of a node's next boot. They find known causes of failure, and never prove that a boot succeeds."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from parsers.ip_addr import Interface
from pvefleet.core.finding import Finding
from pvefleet.facts.demand import if_polled
from pvefleet.facts.host.network import NETWORK, NetworkFiles
from pvefleet.facts.host.next_boot import NEXT_BOOT
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import Section
from pvefleet.features.diagnosis.boot_check import loader, network, system
from pvefleet.features.diagnosis.sources.boot_files import BOOT_FILES
from pvefleet.features.diagnosis.sources.boot_system import (
    BOOT_HOSTNAME,
    DKMS,
    ENCRYPTION_ROOTS,
    FSTAB,
    ORDERING_CYCLES,
)
from pvefleet.features.diagnosis.sources.nics import BOOT_NICS, BootNics
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

READS: frozenset[Section] = frozenset(
    {NEXT_BOOT, BOOT_FILES, BOOT_NICS, DKMS, FSTAB, ORDERING_CYCLES, BOOT_HOSTNAME, ENCRYPTION_ROOTS, NETWORK}
)
_KERNEL_PACKAGE = re.compile(r"(proxmox|pve)-kernel-[0-9]")


@dataclass(frozen=True, slots=True)
class CheckOutcome:
    """The findings of one check on one node. If any source is *unread*, the check was not carried out."""

    findings: tuple[Finding, ...] = ()
    unread: tuple[Seen[Any], ...] = ()


def boot_checks(cluster: Cluster, node: ClusterNode) -> Mapping[str, CheckOutcome]:
    """Return the outcome of each check by its name."""
    boot, files, name = node.kernels, node[BOOT_FILES], node.name
    config, interfaces, nics = node.network_files, node.interfaces, node[BOOT_NICS]
    kernel = kernel_of(node) or ""
    return {
        "kernel": _check(lambda *values: loader.kernel_findings(name, *values), boot, files),
        "boot-loader": _check(lambda *values: loader.menu_findings(name, *values), boot, files),
        "space": _check(lambda *values: loader.space_findings(name, *values), boot, files),
        "dkms": _check(
            lambda modules, now, _: system.dkms_findings(name, modules, running=now.running, kernel=kernel),
            *(node[DKMS], boot, files),
        ),
        "fstab": _check(lambda entries: system.fstab_findings(name, entries), node[FSTAB]),
        "units": _check(lambda cycles: system.cycle_findings(name, cycles), node[ORDERING_CYCLES]),
        "network": _check(lambda *values: _network_findings(cluster, node, *values), config, interfaces, nics),
        "nic-names": _check(
            lambda *values: network.pinning_findings(name, *values[:2]) if _changes_kernel(node) else (),
            *(config, nics, boot),
        ),
        "hostname": _check(
            lambda hostname, now: system.hostname_findings(name, hostname, current=now.hostname.partition(".")[0]),
            *(node[BOOT_HOSTNAME], node.machine),
        ),
        "encryption": _check(lambda roots: system.encryption_findings(name, roots), node[ENCRYPTION_ROOTS]),
    }


def findings_of(checks: Mapping[str, CheckOutcome]) -> list[Finding]:
    """Return the findings of all *checks*."""
    return [finding for outcome in checks.values() for finding in outcome.findings]


def unread_of(checks: Mapping[str, CheckOutcome]) -> list[Seen[Any]]:
    """Return the sources that the *checks* could not read, each once."""
    return list(dict.fromkeys(seen for outcome in checks.values() for seen in outcome.unread))


def kernel_of(node: ClusterNode) -> str | None:
    """Return the kernel that the node is expected to boot, or None if that is unknown."""
    boot = node.kernels.or_none
    return loader.next_kernel(boot, node[BOOT_FILES].or_none) if boot else None


def _check(find: Callable[..., Iterable[Finding]], *sources: Seen[Any]) -> CheckOutcome:
    """Call *find* with the values of *sources*, if all of them were read."""
    unread = tuple(seen for seen in sources if seen.problem)
    return CheckOutcome(unread=unread) if unread else CheckOutcome(tuple(find(*(seen.or_none for seen in sources))))


def _network_findings(
    cluster: Cluster, node: ClusterNode, files: NetworkFiles, interfaces: tuple[Interface, ...], nics: BootNics
) -> Iterator[Finding]:
    peer, hostname = cluster.membership.by_name(node.name), node[BOOT_HOSTNAME].or_none
    essential = [address for _, address in peer.addresses] if peer else []
    essential += system.usable_addresses(hostname.in_hosts) if hostname else []
    yield from network.port_findings(node.name, files, interfaces, nics, kernel=kernel_of(node) or "")
    yield from network.address_findings(node.name, files, interfaces, essential)


def _changes_kernel(node: ClusterNode) -> bool:
    """Check that another kernel is installed for the next boot, or is part of the pending upgrade if that was read."""
    boot = node.kernels.or_none
    with if_polled():
        upgrade = node.pending_upgrade.or_none
    installs = upgrade.installs if upgrade else ()
    is_pending = any(_KERNEL_PACKAGE.match(package.name) for package in installs)
    return is_pending or (boot is not None and kernel_of(node) != boot.running)
