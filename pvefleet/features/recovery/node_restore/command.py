"""``node.restore``: open the backup, read what a poll does not provide, and run the procedure."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from pvefleet.cli.change import ChangeOptions, RepeatedChange, run_change
from pvefleet.cli.evidence.command import gather_evidence, parse_off_statements
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.polling import read_without_evidence
from pvefleet.core.bmc import Power
from pvefleet.core.errors import OutcomeUnknown, Refused, UsageError
from pvefleet.core.evidence_level import Level
from pvefleet.core.finding import Severity
from pvefleet.core.node import Node
from pvefleet.core.remote_files import SINGLE_READ, run_script
from pvefleet.engine.planning import decide_with_retry, plan_reads
from pvefleet.features.access.trust.command import additional_keys
from pvefleet.features.failover.command import listed_node
from pvefleet.features.guests.comparison import compare
from pvefleet.features.guests.comparison.staleness import recent_rebuild
from pvefleet.features.guests.sources.guest_volumes import GUEST_VOLUMES
from pvefleet.features.guests.sources.rebuild import REBUILD
from pvefleet.features.recovery.backup.contents import BackupFile
from pvefleet.features.recovery.backup.open_command import open_backup, passphrase_source
from pvefleet.features.recovery.guest_restore.archive_command import read_archive_configs
from pvefleet.features.recovery.node_restore.checks import has_ssh_responded
from pvefleet.features.recovery.node_restore.host_files import host_keys
from pvefleet.features.recovery.node_restore.procedure import RestoreNode
from pvefleet.features.recovery.node_restore.situation import Inputs, Mode, Situation, is_running_member
from pvefleet.features.recovery.node_restore.steps import PING
from pvefleet.model.evidence.checks import signs_of_life

_TIMEOUT = 15.0
_KEY_FILES = "cd / && tar -cf - etc/corosync/authkey $([ ! -d etc/corosync/qdevice ] || echo etc/corosync/qdevice)"


def restore_request(
    fleet: Fleet,
    node: str,
    location: str,
    *,
    passphrase_file: str,
    nics: Sequence[str],
    keep_network: bool,
    off: Sequence[str],
    guests: str,
) -> RepeatedChange:
    """Validate the options, open the backup at *location* if there is one, and return the request."""
    name = listed_node(fleet, "node", node, "specify the node to restore")
    if not location:
        if nics or keep_network or off or guests or passphrase_file:
            raise UsageError(
                "these options require a backup", hint=f"name it after the node: node.restore {name} BACKUP"
            )
        return _Release(RestoreNode(name))
    if nics and keep_network:
        raise UsageError("--nic has no effect with --keep-network", hint="remove one of these options")
    mapping, vmids, statements = _parse_nics(nics), _parse_vmids(guests), dict(parse_off_statements(fleet, off))
    environment, pve_name = fleet.environment, next(entry.pve_name for entry in fleet.entries if entry.name == name)
    passphrase = passphrase_source(interactive=environment.interactive, file=passphrase_file)
    backup = open_backup(location, passphrase, node=pve_name)
    return _Restore(
        RestoreNode(
            name,
            backup=backup.made_at,
            authorities=backup.fingerprint.authorities,
            attempt=f"{''.join(filter(str.isdigit, environment.timestamp()))}-{environment.nonce()[:4]}",
            began=int(environment.clock()),
            nics=mapping,
            keep_network=keep_network,
            off=statements,
            guests=vmids,
            inputs=Inputs(backup),
        )
    )


def _parse_nics(values: Sequence[str]) -> dict[str, str]:
    mapping: dict[str, str] = {}
    for value in values:
        old, _, new = (part.strip() for part in value.partition("="))
        if not (old and new) or old in mapping:
            raise UsageError(
                f"invalid --nic {value!r}: expected OLD=NEW, once for each NIC", hint="for example: --nic eno1=nic0"
            )
        mapping[old] = new
    return mapping


def _parse_vmids(text: str) -> tuple[int, ...]:
    words = text.replace(",", " ").split()
    if not all(word.isdecimal() and len(word) < 10 for word in words):
        raise UsageError(f"invalid --guests {text!r}: expected guest IDs", hint="for example: --guests 100,101")
    return tuple(sorted(set(map(int, words))))


@dataclass(frozen=True, slots=True)
class _Release(RepeatedChange):
    """Read the configurations inside the backups that are newer than /etc/pve, and then release the guests."""

    procedure: RestoreNode

    def run(self, fleet: Fleet, options: ChangeOptions) -> Any:
        cluster = fleet.facts(*compare.INSTANCE_READS, REBUILD)
        points = (
            compare.backups_to_read(fleet.facts(*compare.READS - {GUEST_VOLUMES})) if recent_rebuild(cluster) else []
        )
        archives = {point.volid: config for point, config in read_archive_configs(fleet, points).items()}
        return run_change(fleet, replace(self.procedure, inputs=Inputs(archives=archives)), options)


@dataclass(frozen=True, slots=True)
class _Restore(RepeatedChange):
    procedure: RestoreNode

    def run(self, fleet: Fleet, options: ChangeOptions) -> Any:
        poll = partial(read_without_evidence, fleet, plan_reads(self.procedure))
        situation = decide_with_retry(self.procedure.situation, poll(), poll, fleet.environment)
        if situation.mode is Mode.FINISH:
            return run_change(fleet, self.procedure, options)
        inputs = _read_inputs(fleet, situation)
        procedure = replace(self.procedure, inputs=inputs, confirmed_off=tuple(sorted(inputs.powered_off)))
        is_refused = any(finding.severity is Severity.CRITICAL for finding in procedure.findings(situation.facts))
        if options.plan or is_refused or fleet.inventory is None or situation.host is None:
            return run_change(fleet, procedure, options)
        keys = [
            file.data.decode("latin-1") for path, file in host_keys(situation.host).items() if path.endswith(".pub")
        ]
        with additional_keys(fleet.inventory.known_hosts, procedure.node, keys) as is_added:
            if not is_added:
                return run_change(fleet, procedure, options)
            # A connection keeps the pins that it was created with, and must be able to reconnect later.
            entry = next(entry for entry in fleet.entries if entry.name == procedure.node)
            renewed = fleet.connect_again(entry)
            try:
                nodes = tuple(renewed if node.name == entry.name else node for node in fleet.nodes)
                return run_change(replace(fleet, nodes=nodes), procedure, options)
            finally:
                renewed.close()


def _read_inputs(fleet: Fleet, situation: Situation) -> Inputs:
    signs = _ping_old_addresses(fleet, situation)
    silent = [peer.name for peer in situation.unreachable_peers if not has_ssh_responded(peer)]
    evidence = gather_evidence(fleet, silent) if silent else {}
    source = situation.source if situation.mode is Mode.JOIN else None
    return Inputs(
        situation.backup,
        corosync_files=_corosync_files(fleet, source.name) if source and is_running_member(source) else {},
        signs_of_life=signs | {name: (*signs[name], *signs_of_life(found)) for name, found in evidence.items()},
        powered_off=frozenset(
            name for name, found in evidence.items() if sum(reading.power is Power.OFF for reading in found.power) > 1
        ),
        needs_bmc=fleet.policy.evidence is Level.E4,
    )


def _ping_old_addresses(fleet: Fleet, situation: Situation) -> dict[str, tuple[str, ...]]:
    """Return, for the old node and each unreachable peer, which of its addresses respond to any node."""
    by_node = situation.silent_addresses
    addresses = [address for found in by_node.values() for address in found]

    def ping(node: Node) -> list[str]:
        result = run_script(node, PING, *addresses, timeout=_TIMEOUT)
        answered = [address for address in addresses if address in result.text.split()]
        if result.exit and not answered:
            raise OutcomeUnknown(node.name, (result.text or result.error_text).strip())
        return answered

    responding = {node.name for node in situation.facts.responding_nodes}
    nodes = [node for node in fleet.nodes if node.name in responding]
    outcomes = fleet.fan_out(ping, nodes=nodes, seconds=_TIMEOUT) if addresses else ()
    if outcomes and all(outcome.error for outcome in outcomes):
        reasons = "; ".join(outcome.error.message for outcome in outcomes if outcome.error)
        raise Refused(f"cannot check the old addresses for signs of life, because no node could ping them: {reasons}")
    return {
        name: tuple(
            f"{outcome.node}: {address} responds to ping"
            for outcome in outcomes
            for address in found
            if address in (outcome.value or ())
        )
        for name, found in by_node.items()
    }


def _corosync_files(fleet: Fleet, name: str) -> Mapping[str, BackupFile]:
    """Read the files that make a host a member from the running member *name*."""
    node = next(node for node in fleet.nodes if node.name == name)
    keys = run_script(node, _KEY_FILES, timeout=_TIMEOUT)
    conf = run_script(node, f"{SINGLE_READ} if=/etc/pve/corosync.conf", timeout=_TIMEOUT)
    if keys.exit or conf.exit or not conf.stdout:
        raise Refused(f"cannot read the corosync files on {name}: {(keys.error_text or conf.error_text).strip()}")
    found = {"etc/corosync/corosync.conf": BackupFile(conf.stdout)}
    with tarfile.open(fileobj=io.BytesIO(keys.stdout), mode="r:") as archive:
        for member in archive:
            if member.isreg() and (stream := archive.extractfile(member)):
                found[member.name] = BackupFile(stream.read(), member.mode & 0o777)
    return found
