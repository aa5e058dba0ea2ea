"""Hold guests whose disks are not verified, and release them.

Nothing acts on a held guest by itself: its HA resource is ``ignored``, ``onboot`` is off, its replication jobs are
disabled, and backup jobs omit it. The previous values are recorded in /etc/pve, so any workstation can put them back.
A hold neither stops a running guest nor interrupts a running replication or backup.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from functools import partial
from typing import Unpack

from pvefleet.core.formatting import listed
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.engine.commands import Command
from pvefleet.engine.consequences import Consequences, ResourceUpdate
from pvefleet.engine.steps import ActionOptions, ActionStep, OnResume
from pvefleet.engine.targets import guest_targets
from pvefleet.facts.guests.held import RECORD, HeldGuest
from pvefleet.features.guests.backup.hold_program import LOCKS
from pvefleet.features.guests.placement.replica_fit import reenabling_loses_no_data
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests.owed import ended_holds
from pvefleet.model.ha.state import is_natively_disarmed
from pvefleet.model.verdict import MET, Check, Verdict, unmet

KEEP_HA = "ha"
"""In the *keep* of a release: leave the HA resource ``ignored``."""
_JOBS_AND_RECORD = f"the backup jobs and {RECORD}"
_COMMAND_TIMEOUT = 110.0
"""Less than the 120 s after which a cluster lock expires."""


@dataclass(frozen=True, slots=True)
class HeldFor:
    """The other cluster for which guests are held.

    Attributes:
        taken: when the backup was taken from which the guest is restored; 0 if the guests are shut down instead.
        onboot: the release sets ``onboot``, although the guest has no such setting yet.
        is_stopped: the guests are off, so the hold records the current time as that of their last write.
    """

    name: str
    taken: int = 0
    onboot: bool = False
    is_stopped: bool = True


def are_held(cluster: Cluster, *, node: str, vmids: Sequence[int], by: str = "") -> Verdict:
    """Check that the copy of /etc/pve on *node* records a complete hold for these guests, last made *by* if given."""
    held = cluster.node(node).held_guests.or_none
    if held is None:  # A restore makes this verdict final, so it must not be raised.
        return unmet(f"{RECORD} could not be read")
    # A guest may be held before it has a configuration, but the hold of an earlier guest with its VMID does not count.
    ended = ended_holds(cluster)
    held = {vmid: guest for vmid, guest in held.items() if not (vmid in ended and vmid in cluster.guests_by_vmid)}
    pending = [vmid for vmid in vmids if vmid not in held or not held[vmid].complete or by not in ("", held[vmid].by)]
    return unmet(f"no hold is recorded for {format_vmids(pending)}") if pending else MET


def are_held_for(cluster: Cluster, *, node: str, vmids: Sequence[int], site: HeldFor) -> Verdict:
    """Check that the copy of /etc/pve on *node* records that these guests are held for *site*."""
    held = cluster.node(node).held_guests.or_else({})
    recorded = {
        vmid: (guest.site, guest.data_time if guest.from_backup else 0, bool(guest.data_time))
        for vmid, guest in held.items()
    }
    pending = [vmid for vmid in vmids if recorded.get(vmid) != (site.name, site.taken, site.is_stopped)]
    return unmet(f"no hold for {site.name} is recorded for {format_vmids(pending)}") if pending else MET


def are_released(cluster: Cluster, *, node: str, vmids: Sequence[int], keep: Sequence[str] = ()) -> Verdict:
    """Check that the copy of /etc/pve on *node* records no hold for these guests, except for *keep*."""
    held = cluster.node(node).held_guests.value
    pending = [vmid for vmid in vmids if vmid in held and not _holds_only(held[vmid], keep)]
    return unmet(f"a hold is still recorded for {format_vmids(pending)}") if pending else MET


def _holds_only(guest: HeldGuest, keep: Sequence[str]) -> bool:
    parts = {*guest.replication_jobs, *([KEEP_HA] if guest.ha_state else [])}
    return guest.released and bool(parts) and parts <= set(keep) and not (guest.onboot or guest.backup_jobs)


def are_ignored_by_ha(cluster: Cluster, *, vmids: Sequence[int]) -> Verdict:
    """Check that the CRM has dropped these guests. Until then, an LRM may still start them."""
    ha = cluster.ha
    if not ha.resources.is_read or ha.files is None or ha.files.manager.problem:
        return unmet("the HA configuration (/etc/pve/ha) could not be read")
    resources, disarm = ha.resources.value, ha.manager.disarm if ha.manager else None
    # A disarmed CRM drops no resource. pvefleet.features.ha.keep_stopped protects the guests when HA is armed.
    services = () if disarm and disarm.state == "disarmed" and is_natively_disarmed(ha) else ha.services

    def is_managed(sid: str) -> bool:
        return sid in services or (sid in resources and resources[sid].state != "ignored")

    pending = [vmid for vmid in vmids if is_managed(f"vm:{vmid}") or is_managed(f"ct:{vmid}")]
    return unmet(f"HA still manages {format_vmids(pending)}") if pending else MET


def release_loses_no_data(cluster: Cluster, *, node: str, vmid: int) -> Verdict:
    """Check the replication jobs that the release of a guest enables."""
    held = cluster.node(node).held_guests.value
    return reenabling_loses_no_data(cluster, jobs=held[vmid].replication_jobs if vmid in held else ())


def _argv(action: str, detail: str, vmids: Sequence[int]) -> tuple[str, ...]:
    program = python_program("pvefleet.features.guests.backup.hold_program")
    return ("python3", "-I", "-S", "-c", program, "/etc/pve", action, detail, *map(str, vmids))


def hold_command(node: str, vmids: Sequence[int], *, by: str, site: HeldFor | None = None) -> Command:
    """Return the command that holds guests of any node. It can be repeated, and keeps the values recorded first."""
    note = f"disable HA, onboot, replication and backups of {format_vmids(vmids)}"
    detail = f"{by} {json.dumps(asdict(site))}" if site else by
    return Command(node, _argv("hold", detail, vmids), _COMMAND_TIMEOUT, note=note)


def release_command(node: str, vmids: Sequence[int], keep: Sequence[str] = ()) -> Command:
    """Return the command that releases guests. It skips guests that are not held."""
    note = f"put back the settings from before the hold of {format_vmids(vmids)}"
    note += f", except {listed(keep)}" if keep else ""
    return Command(node, _argv("release", " ".join(keep), vmids), _COMMAND_TIMEOUT, note=note)


def hold_step(
    node: str,
    vmids: Sequence[int],
    *,
    id: str,
    by: str,
    gate: Sequence[Check] = (),
    site: HeldFor | None = None,
    title: str = "",
    before: Sequence[Command] = (),
    done: Sequence[Check] = (),
    is_renewal: bool = False,
    **options: Unpack[ActionOptions],
) -> ActionStep:
    """Return the step that holds guests through the quorate *node*, and waits until HA has dropped them.

    A guest needs no configuration to be held.

    Args:
        by: the procedure's name.
        before, done: further commands that run first, and further checks.
        is_renewal: the guests are already held, so only the time in the record changes.
    """
    for_site = (partial(are_held_for, node=node, vmids=vmids, site=site),) if site else ()
    command = hold_command(node, vmids, by=by, site=site)
    if is_renewal:
        command = replace(command, note="write the time to the record of held guests")
    return ActionStep(
        id=id,
        title=title or f"disable HA, onboot, replication and backups of {format_vmids(vmids)}",
        gate=(partial(is_pmxcfs_writable, node=node), *gate),
        act=(*before, command),
        targets=guest_targets(vmids),
        done=(
            partial(are_held, node=node, vmids=vmids, by=by),
            *for_site,
            partial(are_ignored_by_ha, vmids=vmids),
            *done,
        ),
        timeout=180.0,
        on_resume=OnResume.TRUST_JOURNAL,
        cfs_locks=LOCKS,
        **options,
    )


def release_step(
    node: str,
    vmids: Sequence[int],
    *,
    id: str,
    gate: Sequence[Check] = (),
    keep: Sequence[str] = (),
    title_suffix: str = "",
    before: Sequence[Command] = (),
    **options: Unpack[ActionOptions],
) -> ActionStep:
    """Return the step that releases guests through the quorate *node*. HA then starts those that it should run.

    *keep* has :data:`KEEP_HA` and the IDs of replication jobs that stay held. The commands *before* run first.
    """
    sids = () if KEEP_HA in keep else (f"{kind}:{vmid}" for vmid in vmids for kind in ("vm", "ct"))
    return ActionStep(
        id=id,
        title=f"restore HA, onboot, replication and backups of {format_vmids(vmids)}{title_suffix}",
        gate=(partial(is_pmxcfs_writable, node=node), *gate),
        act=(*before, release_command(node, vmids, keep)),
        targets=guest_targets(vmids),
        consequences=Consequences(resources=tuple(ResourceUpdate(sid, "started", if_present=True) for sid in sids)),
        done=(partial(are_released, node=node, vmids=vmids, keep=keep),),
        timeout=20.0,
        cfs_locks=LOCKS,
        **options,
    )


def _record_step(
    node: str,
    id: str,
    title: str,
    argv: tuple[str, ...],
    done: Check,
    files: str = RECORD,
    *,
    vmids: Sequence[int] = (),
    on_resume: OnResume = OnResume.REQUIRE,
) -> ActionStep:
    """Return a step that runs the hold program once. *files* names what the program updates."""
    return ActionStep(
        id=id,
        title=title,
        gate=(),
        act=(Command(node, argv, _COMMAND_TIMEOUT, note=f"update {files}"),),
        targets=guest_targets(vmids),
        done=(done,),
        timeout=20.0,
        on_resume=on_resume,
        atomic=True,
        cfs_locks=LOCKS,
    )


def discard_step(node: str, vmids: Sequence[int], *, gone: Sequence[int]) -> ActionStep:
    """Return the step that ends holds and puts back only the backup jobs. *gone* are the guests that were destroyed."""
    title = f"end the hold of {format_vmids(vmids)} and restore the backup jobs"
    argv = _argv("discard", " ".join(map(str, gone)), vmids)
    done = partial(are_released, node=node, vmids=vmids)
    step = _record_step(node, "holds", title, argv, done, _JOBS_AND_RECORD, vmids=vmids)
    return step.with_gate(partial(is_pmxcfs_writable, node=node))


def stand_ins_step(node: str, jobs: Sequence[str]) -> ActionStep:
    """Return the step that backs up the other guests of these backup *jobs*, which holds have disabled."""
    title = f"add backup jobs for the guests of {listed(jobs)} that are not held"
    done = partial(_have_stand_ins, node=node)
    return _record_step(node, "stand-ins", title, _argv("stand-ins", "", ()), done, _JOBS_AND_RECORD)


def _have_stand_ins(cluster: Cluster, *, node: str) -> Verdict:
    held = cluster.node(node).held_guests.value
    pending = [vmid for vmid, guest in held.items() if guest.lacks_stand_ins]
    return unmet(f"the hold of {format_vmids(pending)} still stops the backups of other guests") if pending else MET


def missing_options_step(node: str, options: Mapping[int, Sequence[str]]) -> ActionStep:
    """Return the step that records the options which the configurations of these held guests lack."""
    title = f"record the missing options of {format_vmids(sorted(options))}"
    argv = _argv("missing-options", json.dumps(dict(options)), ())
    done = partial(_have_missing_options, node=node, vmids=tuple(options))
    return _record_step(node, "missing-options", title, argv, done, on_resume=OnResume.TRUST_JOURNAL)


def _have_missing_options(cluster: Cluster, *, node: str, vmids: Sequence[int]) -> Verdict:
    held = cluster.node(node).held_guests.value
    pending = [vmid for vmid in vmids if vmid in held and not held[vmid].missing_options]
    return unmet(f"the missing options of {format_vmids(pending)} are not recorded") if pending else MET


def onboot_step(node: str, vmids: Sequence[int], *, id: str) -> ActionStep:
    """Return the step after which the release of these held guests sets ``onboot``."""
    title = f"record that {format_vmids(vmids)} must get onboot back when released"
    return _record_step(node, id, title, _argv("onboot", "", vmids), partial(_get_onboot, node=node, vmids=vmids))


def _get_onboot(cluster: Cluster, *, node: str, vmids: Sequence[int]) -> Verdict:
    held, guests = cluster.node(node).held_guests.value, cluster.guests_by_vmid
    for vmid in vmids:
        if not ((vmid in held and held[vmid].onboot) or (vmid in guests and guests[vmid].starts_at_boot.is_yes)):
            return unmet(f"neither guest {vmid} nor its hold has onboot")
    return MET
