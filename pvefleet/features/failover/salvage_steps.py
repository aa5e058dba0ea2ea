"""The step that gives old volumes their salvaged names, and its checks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.consequences import Consequences
from pvefleet.engine.steps import ActionStep, OnResume, Revert
from pvefleet.engine.targets import Target
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.failover.logical_volumes import check_paths
from pvefleet.features.failover.prepare_disks import VOLUME_NAMES
from pvefleet.features.failover.salvage_volumes import SalvagedVolume
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.gates import known_pool
from pvefleet.features.guests.steps.pending_imports import no_import_pending, with_import_gate
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.held import is_held_by_guard
from pvefleet.model.verdict import MET, Verdict, unmet

_SECONDS = 30.0
TIMEOUT = 20.0

_RENAME = shell_script(__package__, "rename_volumes.sh", VOLUME_NAMES, REFUSED=REFUSED)


def rename_step(
    node: str, vmid: int, volumes: tuple[SalvagedVolume, ...], *, is_renumbering: bool = False
) -> ActionStep:
    """Return the step that gives the old *volumes* of a guest on *node* their salvaged names.

    With *is_renumbering*, the next step renames them again.
    """
    threat = " to protect them from replication" if on_zfs(volumes) else ""
    reason = ", which a restore has renumbered" if is_renumbering else threat
    back = ActionStep(
        id=f"back/{vmid}",
        title=f"restore the names of the old disks of guest {vmid} on {node}",
        gate=(partial(original_names_are_free, node=node, volumes=volumes),),
        act=(_rename(node, vmid, volumes, back=True),),
        targets=(Target(vmid),),
        consequences=Consequences(exposes=((vmid, node),)),
        done=(partial(volumes_are_restored, node=node, volumes=volumes),),
        timeout=TIMEOUT,
    )
    return ActionStep(
        id=f"aside/{vmid}",
        title=f"rename the old disks of guest {vmid} on {node}{reason}",
        gate=(
            partial(gates.is_quorate_and_owners_agree, node=node),
            partial(gates.no_longer_owns, node=node, vmids=(vmid,)),
            partial(gates.does_not_run, node=node, vmid=vmid),
            partial(no_import_can_interfere, node=node, vmid=vmid),
        ),
        act=(_rename(node, vmid, volumes, back=False),),
        targets=(Target(vmid),),
        done=(partial(volumes_are_renamed, node=node, volumes=volumes),),
        timeout=TIMEOUT,
        on_resume=OnResume.TRUST_JOURNAL if is_renumbering else OnResume.REQUIRE,
        revert=None if is_renumbering else Revert.on_undo(with_import_gate(back, (node, vmid))),
    )


def no_import_can_interfere(cluster: Cluster, *, node: str, vmid: int) -> Verdict:
    """Check that no import into the guest's volumes is pending, unless the guard holds them all.

    Such an import fails without harm, also if its volume is renamed. While HA retries a failback, there always is one.
    """
    verdict = no_import_pending(cluster, places=((node, vmid),))
    return MET if not verdict.met and is_held_by_guard(cluster, vmid, node) else verdict


def _rename(node: str, vmid: int, volumes: Sequence[SalvagedVolume], *, back: bool) -> Command:
    arguments: list[str] = []
    shown = []
    for volume in volumes:
        old, new = (volume.aside, volume.dataset) if back else (volume.dataset, volume.aside)
        reservation = str(volume.reservation) if back else "none"
        arguments += (old, new, reservation if volume.reservation else "-")
        shown.append(f"{'lvrename' if volume.lvm_storage else 'zfs rename'} {old} {new}")
        if volume.reservation:
            shown.append(f"zfs set refreservation={reservation} {new}")
    return Command(
        node,
        ("/bin/sh", "-c", _RENAME, "pvefleet-rename", str(vmid), *arguments),
        _SECONDS * len(volumes),
        note="; ".join(shown),
        may_refuse=True,
    )


def set_aside_steps(guest: Relocated) -> Iterator[ActionStep]:
    """Yield the salvage of the old disks that the guest starts from, if they must get each other's names."""
    storages = {source: storage for storage, _, source in guest.kept_volumes}
    names = guest.set_aside.items()
    if volumes := tuple(SalvagedVolume(guest.vmid, old, new, lvm_storage=storages.get(old, "")) for old, new in names):
        yield rename_step(guest.target, guest.vmid, volumes, is_renumbering=True)


def _on_lvm(volumes: Sequence[SalvagedVolume], *, aside: bool) -> list[tuple[str, str]]:
    """Return the storage and the original or new path of each logical volume."""
    logical = (volume for volume in volumes if volume.lvm_storage)
    return [(volume.lvm_storage, volume.aside if aside else volume.dataset) for volume in logical]


def on_zfs(volumes: Sequence[SalvagedVolume]) -> list[SalvagedVolume]:
    """Return the volumes that are ZFS datasets."""
    return [volume for volume in volumes if not volume.lvm_storage]


def volumes_are_renamed(cluster: Cluster, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that all volumes exist under their new names."""
    logical = check_paths(cluster, node, present=_on_lvm(volumes, aside=True))
    if not (logical.met and (datasets := on_zfs(volumes))):
        return logical
    pool = known_pool(cluster, node)
    if unavailable := pool.unavailable(volume.aside for volume in datasets):
        return unmet(unavailable.explanation)
    for volume in datasets:
        if volume.reservation and volume.aside in pool.datasets and pool.datasets[volume.aside].reservation:
            return unmet(f"the reservation on {node} was not released: zfs set refreservation=none {volume.aside}")
    missing = [volume.aside for volume in datasets if volume.aside not in pool.datasets]
    return unmet(f"ZFS volume {missing[0]} does not exist on {node}") if missing else MET


def volumes_are_restored(cluster: Cluster, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that all volumes have their original names again."""
    logical = check_paths(cluster, node, present=_on_lvm(volumes, aside=False), absent=_on_lvm(volumes, aside=True))
    if not (logical.met and (datasets := on_zfs(volumes))):
        return logical
    pool = known_pool(cluster, node)
    missing = [
        volume.dataset for volume in datasets if volume.dataset not in pool.datasets or volume.aside in pool.datasets
    ]
    return unmet(f"ZFS volume {missing[0]} on {node} has not been renamed back") if missing else MET


def original_names_are_free(cluster: Cluster, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that no other volume has taken the original name of one of the volumes."""
    logical = check_paths(cluster, node, absent=_on_lvm(volumes, aside=False))
    datasets = [volume.dataset for volume in on_zfs(volumes)]
    return datasets_are_absent(cluster, node=node, datasets=datasets) if logical.met and datasets else logical


def datasets_are_absent(cluster: Cluster, *, node: str, datasets: Sequence[str]) -> Verdict:
    """Check that none of these datasets exists on *node*."""
    pool = known_pool(cluster, node)
    if unavailable := pool.unavailable(datasets):
        return unmet(unavailable.explanation)
    existing = [name for name in datasets if name in pool.datasets]
    return unmet(f"ZFS volume {existing[0]} exists on {node}") if existing else MET
