"""Check the network configuration of the next boot against the NICs that the node is expected to have then."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from parsers.ip_addr import Interface
from pvefleet.core.advice import native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.boot import NETWORK_LOST, NETWORK_RISK, NIC_NAMES_NOT_PINNED
from pvefleet.core.formatting import listed
from pvefleet.facts.host.network import CONFIG_FILE, PENDING_FILE, NetworkConfig, NetworkFiles, by_any_name
from pvefleet.features.diagnosis.sources.nics import BootNics
from pvefleet.model.network.addresses import parse_address

_SDN_FILE = f"{CONFIG_FILE}.d/sdn"
"""pve-sdn-commit regenerates this file at boot if it names NICs, which it takes from the zone's bridge."""
_SHOW_CHANGES = (
    native_step("Review the changes on {subject}", f"diff {CONFIG_FILE} {PENDING_FILE}", node="{subject}"),
)
_ONLY_DRIVERS = (
    native_step(
        "Build the NIC's driver for the new kernel on {subject}", "dkms autoinstall -k {kernel}", node="{subject}"
    ),
)


def port_findings(
    node: str, files: NetworkFiles, interfaces: tuple[Interface, ...], nics: BootNics, *, kernel: str
) -> Iterator[Finding]:
    """Yield the findings about NICs that the configuration uses and that the next boot would lack.

    The failure is certain if an interface that has a NIC now would have none.
    """
    config, now = files.at_next_boot, by_any_name(interfaces)
    if config is None:
        return
    available = _available_names(files, interfaces, nics, kernel)
    # A NIC that is no port and has no address may be absent, for example because it is passed through.
    used = [name for name in config.auto if config.is_virtual(name) or _has_address(config, name)]
    used = [name for name in used if config.files.get(name) != _SDN_FILE]
    missing = {name: [nic for nic in config.nics(name) if nic not in available] for name in used}
    lost = [name for name in used if missing[name] and len(missing[name]) == len(config.nics(name))]
    in_use = {name for name in (files.current or config).auto if _has_nic(files.current or config, name, now)}
    addresses = _normalized(address.address for interface in interfaces for address in interface.addresses)
    lost = [name for name in lost if name in in_use or addresses & _normalized(config.addresses(name))]
    lost_nics = list(dict.fromkeys(nic for name in lost for nic in missing[name]))
    other_nics = list(dict.fromkeys(nic for name in used for nic in missing[name] if nic not in lost_nics))
    if lost:
        reasons = [_why_missing(nic, nics, kernel) for nic in lost_nics]
        driverless = {nic.name for nic in nics.nics if kernel in nic.kernels_without_driver}
        fix = _ONLY_DRIVERS if driverless.issuperset(lost_nics) else ()
        message = f"{node} would boot without a NIC for {listed(lost)}: {reasons[0]}"
        yield NETWORK_LOST.finding(node, message, reasons[1:], fix=fix, file=_file(files, lost[0]), kernel=kernel)
    if other_nics:
        affected = [name for name in used if set(missing[name]).intersection(other_nics)]
        reasons = [_why_missing(nic, nics, kernel) for nic in other_nics]
        message = f"{listed(affected)} on {node} would lack a NIC after the boot: {reasons[0]}"
        yield NETWORK_RISK.finding(node, message, reasons[1:], file=_file(files, affected[0]))


def address_findings(
    node: str, files: NetworkFiles, interfaces: tuple[Interface, ...], essential: Collection[str]
) -> Iterator[Finding]:
    """Yield the findings about pending changes, and about *essential* addresses that the next boot does not set."""
    config = files.at_next_boot
    if config is None:
        return
    file = PENDING_FILE if files.pending else CONFIG_FILE
    active = _normalized(address.address for interface in interfaces for address in interface.addresses)
    unset = (_normalized(essential) & active) - _configured_addresses(config)
    dropped = unset & _configured_addresses(files.current) if files.current else set()
    dynamic = _dynamic_addresses(config, interfaces)
    # Interfaces without "auto" may be brought up by allow-hotplug or allow-ovs.
    written = _normalized(word.partition("/")[0] for name in config.stanzas for word in config.words(name, "address"))
    doubtful = dropped | (unset - dynamic - written)
    if dropped := dropped - dynamic:
        message = f"{node} would boot without its address {listed(sorted(dropped))}: {file} does not set it"
        yield NETWORK_LOST.finding(node, message, file=file)
    elif doubtful:
        # A hook, DHCP or a routing daemon may set the address.
        message = f"{node} uses the address {listed(sorted(doubtful))}, which {file} does not set at boot"
        yield NETWORK_RISK.finding(node, message, file=file)
    elif files.pending:
        message = f"the next boot of {node} applies the untested network changes in {PENDING_FILE}"
        yield NETWORK_RISK.finding(node, message, fix=_SHOW_CHANGES)


def pinning_findings(node: str, files: NetworkFiles, nics: BootNics) -> Iterator[Finding]:
    """Yield a finding if the configuration uses NICs whose names a new kernel could change."""
    config = files.at_next_boot
    used = set(config.nics(*config.auto)) if config else set()
    if unpinned := [nic.name for nic in nics.nics if not nic.pinned and used.intersection(nic.next_names)]:
        yield NIC_NAMES_NOT_PINNED.finding(node, f"a new kernel could rename {listed(unpinned)} on {node}")


def _available_names(files: NetworkFiles, interfaces: Sequence[Interface], nics: BootNics, kernel: str) -> set[str]:
    physical = {nic.name: nic for nic in nics.nics}
    names = set(nics.other_names) - physical.keys()
    for interface in interfaces:
        nic = physical.get(interface.name)
        if nic is None:
            # A bond or bridge of the current configuration exists only if the next one defines it too.
            if not (files.current and files.current.is_virtual(interface.name)):
                names.update((interface.name, *interface.altnames))
        elif kernel not in nic.kernels_without_driver:
            names.update(nic.next_names, interface.altnames if nic.name in nic.next_names else ())
    return names


def _why_missing(name: str, nics: BootNics, kernel: str) -> str:
    nic = next((nic for nic in nics.nics if name in (nic.name, *nic.next_names)), None)
    if nic is None:
        present = [nic.next_names[0] for nic in nics.nics]
        return f"{name} does not exist" + (f" (the NICs are {listed(present)})" if present else "")
    if kernel in nic.kernels_without_driver:
        return f"kernel {kernel} has no driver for {name}"
    return f"{name} would be renamed to {nic.next_names[0]}"


def _has_address(config: NetworkConfig, name: str) -> bool:
    return bool(config.addresses(name)) or any(stanza.method == "dhcp" for stanza in config.stanzas[name])


def _has_nic(config: NetworkConfig, name: str, now: Collection[str]) -> bool:
    return any(nic in now for nic in config.nics(name))


def _file(files: NetworkFiles, name: str) -> str:
    return files.at_next_boot.files.get(name, CONFIG_FILE) if files.at_next_boot else CONFIG_FILE


def _configured_addresses(config: NetworkConfig) -> set[str]:
    # Open vSwitch brings up a bridge's internal ports with the bridge.
    ports = (port for name in config.auto for port in config.ports(name))
    return _normalized(address for name in config.stack(*config.auto, *ports) for address in config.addresses(name))


def _dynamic_addresses(config: NetworkConfig, interfaces: Sequence[Interface]) -> set[str]:
    """Return the current addresses whose interface is configured by DHCP or SLAAC in their address family."""
    return _normalized(
        address.address
        for interface in interfaces
        for name in (interface.name, *interface.altnames)
        for stanza in config.stanzas.get(name, ())
        for address in interface.addresses
        if stanza.method in ("dhcp", "auto") and (stanza.family == "inet6") == (":" in address.address)
    )


def _normalized(addresses: Iterable[str]) -> set[str]:
    """Return the valid IP addresses in their canonical form."""
    return {str(address) for address in map(parse_address, addresses) if address}
