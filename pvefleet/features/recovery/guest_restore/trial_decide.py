"""Choose the spare VMID, the node and the storage of each restore test, or say why a guest cannot be tested."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import accumulate, islice, repeat

from parsers.storage_cfg import Storage
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guest_restore import VMID_IN_USE
from pvefleet.core.findings.restore_tests import NO_NODE_FOR_TEST, TEMPLATES_NOT_TESTED, TEST_MAY_FILL_STORAGE
from pvefleet.core.formatting import listed, selector_for, size
from pvefleet.features.guests.backup.restore_tests import guest_identity, marker, recorded_tests
from pvefleet.features.guests.needs import MIB, Needs
from pvefleet.features.guests.placement.node_fit import can_start
from pvefleet.features.guests.placement.target_node import target_node
from pvefleet.features.recovery.guest_restore import checks, originals
from pvefleet.features.recovery.guest_restore.choice import Choice, ChosenBackup
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.features.recovery.guest_restore.placement import Placer, needs_after_restore, target_storage
from pvefleet.features.recovery.guest_restore.trial_config import TrialPlan
from pvefleet.features.recovery.guest_restore.vmid_rules import refused_vmid_finding, vmid_rules
from pvefleet.features.recovery.sources.vmid_rules import VmidRules
from pvefleet.model.cluster import Cluster

FIRST_SPARE_ID = 1_000_000
"""By default, Proxmox VE suggests only lower VMIDs for new guests."""
_MAX_CANDIDATES = 100
_STORAGE_RESERVE = 0.05


@dataclass(frozen=True, slots=True)
class TrialRequest:
    """What the operator asked for, and what was read only once. Run journals store these fields.

    Attributes:
        token: a random hexadecimal number that identifies the run in markers and records.
        used_ids: possible spare VMIDs that have backups, volumes, a backup job or a pool, each with a clause.
        jobs_for_all_guests: the enabled backup jobs that would select a test guest.
    """

    options: RestoreOptions
    choice: Choice
    token: str
    agent_timeout: int
    used_ids: tuple[tuple[int, str], ...] = ()
    jobs_for_all_guests: tuple[str, ...] = ()


@dataclass(slots=True)
class TrialDecision:
    """The tests in order. *blocked* has the finding that excludes each of the other guests."""

    tests: list[TrialPlan] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    blocked: dict[int, Finding] = field(default_factory=dict)


def decide_tests(cluster: Cluster, request: TrialRequest, accepted: Collection[str] = ()) -> TrialDecision:
    """Return the decision. *accepted* risks are ``CODE:SUBJECT``, and remain among the findings."""
    choice, records = request.choice, recorded_tests(cluster)
    checks.require_ready_cluster(cluster, "test a restore", records="earlier tests", has_records=records is not None)
    for backup in choice.backups:
        if records and backup.vmid in records.newer_format:
            raise Refused(f"a newer pvefleet has recorded the tests of guest {backup.vmid}", hint="upgrade pvefleet")
    storages, guests = cluster.storages.value, cluster.guests_by_vmid
    decision = TrialDecision([], [*choice.unusable], {int(finding.subject): finding for finding in choice.unusable})
    templates, test_ids = [], set[int]()
    for backup in choice.backups:
        needs, guest = _isolated_needs(backup, storages), None if backup.site else guests.get(backup.vmid)
        if needs.template:
            templates.append(backup.vmid)
            continue
        storage = request.options.storage or _default_storage(backup)
        test_id, id_finding = _spare_id(cluster, request, backup.vmid, test_ids)
        candidates = [request.options.to] if request.options.to else [*backup.nodes]
        candidates.sort(key=lambda name: guest is None or name != guest.node)
        node, node_finding = _choose_node(cluster, backup, needs, candidates, storage)
        other_guest = originals.identity_finding(backup, guest) if guest else None
        findings = [finding for finding in (id_finding, other_guest, node_finding) if finding]
        decision.findings += findings
        if blocking := [finding for finding in findings if f"{finding.code}:{finding.subject}" not in accepted]:
            decision.blocked[backup.vmid] = blocking[0]
            continue
        test_ids.add(test_id)
        plan = TrialPlan(
            token=request.token,
            vmid=backup.vmid,
            type=backup.type,
            test_id=test_id,
            node=node,
            archive=backup.volid,
            storage=storage,
            marker=marker(test_id, request.token),
            identity=guest_identity(backup.type, backup.config.conf),
            disks=tuple(disk.key for disk in backup.config.included),
            memory=needs.memory + _memory_reserve(cluster, node),
            agent_timeout=request.agent_timeout,
            network_devices=tuple(key for key, _ in backup.options if key.startswith("net")),
            verify=backup.is_file and request.options.verify,
        )
        decision.tests.append(plan)
    if templates:
        message, selector = f"skipping templates: {listed(templates)}", selector_for(templates)
        decision.findings.append(TEMPLATES_NOT_TESTED.finding(cluster.name or "cluster", message, guests=selector))
    return decision


def _isolated_needs(backup: ChosenBackup, storages: Mapping[str, Storage]) -> Needs:
    needs = needs_after_restore(backup, storages)
    return replace(needs, bridges=frozenset(), devices=(), mapped=(), files=(), host_paths=())


def _default_storage(backup: ChosenBackup) -> str:
    """Return the original storage of the largest disk. For a VM without disks, any active storage will do."""
    disks = sorted((disk for disk in backup.disks if disk.is_allocated), key=lambda disk: -(disk.size or 0))
    return target_storage(disks[0], "") if disks else backup.volid.partition(":")[0]


def _spare_id(cluster: Cluster, request: TrialRequest, vmid: int, taken: Collection[int]) -> tuple[int, Finding | None]:
    """Return the VMID of ``--as``, or else an unused one that ends in the guest's own if possible."""
    as_id, used = request.options.as_id, dict(request.used_ids)
    first, rules = as_id or FIRST_SPARE_ID + vmid % FIRST_SPARE_ID, vmid_rules(cluster) or VmidRules()
    unused = accumulate(repeat(1), lambda last, step: rules.next_unused(last + step), initial=rules.next_unused(first))
    free = islice((candidate for candidate in unused if candidate not in taken), _MAX_CANDIDATES)
    use = ""
    for candidate in [as_id] if as_id else free:
        if not (use := originals.use_of_vmid(cluster, candidate) or used.get(candidate, "")):
            return candidate, refused_vmid_finding(cluster, vmid, candidate)
    return 0, VMID_IN_USE.finding(str(first), f"cannot test guest {vmid} as {first}: {use}")


def _choose_node(
    cluster: Cluster, backup: ChosenBackup, needs: Needs, candidates: list[str], storage: str
) -> tuple[str, Finding | None]:
    """Return the first node without a finding, or else the one that comes closest. Tests never overlap."""
    subject, prefix = str(backup.vmid), f"cannot test guest {backup.vmid}"
    unable: list[Finding] = []
    unfit: list[str] = []
    tight: list[tuple[str, Finding]] = []
    for node in candidates:
        placement = Placer(cluster, to=node, storage=storage).place(backup, home=node, start=False, allow_full=True)
        if not placement.node:
            unable += filter(None, [placement.finding])
        elif problem := next(_start_problems(cluster, needs, node), ""):
            unfit.append(problem)
        elif problem := _space_problem(cluster, backup, node, storage):
            tight.append((node, TEST_MAY_FILL_STORAGE.finding(subject, f"{prefix}: {problem}", node=node)))
        else:
            return node, None
    if tight:
        return tight[0]
    return "", NO_NODE_FOR_TEST.finding(subject, f"{prefix}: {unfit[0]}", unfit[1:]) if unfit else unable[0]


def _start_problems(cluster: Cluster, needs: Needs, name: str) -> Iterator[str]:
    node = target_node(cluster, name)
    yield from filter(None, [can_start(needs, node).why])
    if needs.memory > node.memory:
        spare = size(max(0, int(node.memory)))
        yield f"the test guest needs {size(needs.memory)} of memory, but {name} can spare only {spare}"


def _space_problem(cluster: Cluster, backup: ChosenBackup, name: str, storage: str) -> str:
    if not any(disk.is_allocated for disk in backup.disks):
        return ""
    row = next(row for row in cluster.node(name).storage_states.or_else(()) if row.name == storage)
    spare = max(0, int(1024 * (row.available - _STORAGE_RESERVE * row.total)))
    # A container without a size limit needs at least the size of its backup.
    needed = backup.config.allocated_bytes or backup.size
    if needed <= spare:
        return ""
    return f"its disks need up to {size(needed)}, but storage {storage} on {name} can spare only {size(spare)}"


def _memory_reserve(cluster: Cluster, name: str) -> int:
    node = target_node(cluster, name)
    return round(((node.machinery.free if node.machinery else 0) - node.memory) / MIB) * MIB
