"""Steps that start the guests of a failed node on their new nodes, in startup order, and verify them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial

from pvefleet.core.advice import NextStep
from pvefleet.engine import detached
from pvefleet.engine.commands import REFUSED, Queued
from pvefleet.engine.steps import ActionStep, Step, VerificationStep
from pvefleet.facts.runs.detached import FOLDER
from pvefleet.features.failover import takeover_checks
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.failover.from_replica import promise_of
from pvefleet.features.failover.takeover_steps import PROPAGATION_SECONDS, Takeover, format_guests
from pvefleet.features.guests.startup import Position, Wave, start_waves
from pvefleet.features.guests.steps import guest_state, start_stop
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.guests.steps.leftovers import guest_repairs
from pvefleet.features.replication.steps import STEP_TIMEOUT
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.runs.detached_tasks import task_on

_START_SECONDS = 360.0
"""Proxmox VE itself waits 300 s for a missing volume."""
_LONGEST_START_SECONDS = 4200.0
"""When a start is stopped. Proxmox VE allows 4 s for each GiB of memory if a VM has a PCI device."""
STABLE_SECONDS = 5.0
"""Seconds for which all started guests must keep running."""

EJECT_MISSING_MEDIA = """\
if [ "$program" = qm ]; then
  qm config "$id" | sed -n 's/^\\([a-z]*[0-9]*\\): \\([^,]*:iso\\/[^,]*\\),.*media=cdrom.*/\\1 \\2/p' |
    while read -r drive medium; do
      path=$(pvesm path "$medium") && [ -e "$path" ] || qm set "$id" "--$drive" none,media=cdrom
    done
fi
"""
"""Shell code that ejects missing ISO images, which would prevent the start. It needs ``$program`` and ``$id``."""

# Remove the task records of earlier failovers.
_PREPARE_START = f"""\
program=$1 id=$2 key=$3
for action in start back rolled take unlock; do
  for old in {FOLDER}/"$action-$id"-*; do
    case $old in *-"$id-$key") ;; *) rm -rf "$old" ;; esac
  done
done
{EJECT_MISSING_MEDIA}"""

# A queued start can wait for minutes. It is cancelled if the failed node is a member again by then. If the membership
# cannot be read, the node is not assumed to be offline.
_NODE_HAS_REJOINED = """\
timeout 5 grep -q '"{0}": *{{ *"id": *[0-9]*, *"online": *1' /etc/pve/.members
case $? in 0) echo "{0} has rejoined the cluster" ;; 1) ;; *) exit 1 ;; esac
"""


def failover_waves(guests: Iterable[Relocated]) -> tuple[Wave[Relocated], ...]:
    """Return the guests in the order in which their new nodes start them."""
    return start_waves(guests, lambda guest: Position(guest.vmid, guest.target, guest.order, guest.pause))


def start_steps(guests: Sequence[Relocated], handover: Takeover) -> tuple[Step, ...]:
    """Return one start step for each wave. The last step also verifies the result for all guests.

    A guest that was not moved or does not start does not block later guests, and is reported only by the last step.
    *guests* are all moved guests, including those that are not started.
    """
    waves = list(failover_waves(guest for guest in guests if guest.start))
    if not waves:
        proof = partial(takeover_checks.all_failed_over, guests=tuple(guests), lost=handover.lost, key=handover.key)
        step = VerificationStep(
            id="through",
            title=f"verify that {format_guests(guests)} {'was' if len(guests) == 1 else 'were'} moved",
            done=(proof,),
            timeout=STEP_TIMEOUT,
        )
        return (step,)
    *earlier, last = waves
    return (*(_start_step(wave, handover) for wave in earlier), _start_step(last, handover, verified=guests))


def _failed_start_repairs(cluster: Cluster, *, guests: Sequence[Relocated], key: str) -> Iterator[NextStep]:
    """Yield a start for each moved guest that did not come up. A resume repeats only starts that were cancelled."""
    owners = unanimous_owners(cluster).or_else({})
    tasks = [
        task_on(cluster, node=guest.target, task=takeover_checks.task_name("start", guest, key)) for guest in guests
    ]
    if any(task and (task.running or task.exit == REFUSED) for task in tasks):
        return
    for guest, task in zip(guests, tasks, strict=True):
        if task is not None and owners.get(guest.vmid) == guest.target:
            yield from guest_repairs(cluster, promise=promise_of(guest))


def health_step(guests: Sequence[Relocated]) -> VerificationStep:
    """Return the final verification of all guests. It also asks QEMU whether the started VMs can use their disks."""
    promises = tuple(map(promise_of, guests))
    vms = tuple(guest for guest in guests if guest.start and guest.type == "qemu")
    if not vms:
        return guest_state.verification_step(promises, id="health")[0]
    clause = f"{format_guests(vms)} can access {'its' if len(vms) == 1 else 'their'} disks"
    (step,) = guest_state.verification_step(
        promises,
        id="health",
        allow_cached_facts=True,
        also={clause: partial(takeover_checks.vms_running_in_qemu, guests=vms)},
        timeout=PROPAGATION_SECONDS,
    )
    return step


def _start(guest: Relocated, handover: Takeover, timeout: float) -> start_stop.GuestStart:
    """Return the start of one guest. Only its new node can tell which media are missing, so the plan names all."""
    queued = Queued(
        takeover_checks.task_name("start", guest, handover.key),
        timeout,
        start_stop.MAX_PARALLEL,
        unless=_NODE_HAS_REJOINED.format(handover.pve_names[handover.lost]),
        keep_record=True,
    )
    notes = [f"if {medium} is missing: qm set {guest.vmid} --{drive} none,media=cdrom" for drive, medium in guest.media]
    place = PlacedGuest(guest.vmid, guest.type, guest.target)
    return start_stop.start_after_script(place, _PREPARE_START, handover.key, notes=notes, queued=queued)


def _start_step(wave: Wave[Relocated], handover: Takeover, *, verified: Sequence[Relocated] = ()) -> ActionStep:
    """Return the step that starts a wave, and then verifies the failover of the guests *verified*."""
    guests, order = wave.guests, wave.name("last")
    timeout = _START_SECONDS * len(guests)
    proof = partial(takeover_checks.all_failed_over, guests=tuple(verified), lost=handover.lost, key=handover.key)
    return start_stop.start_step(
        [_start(guest, handover, max(timeout, _LONGEST_START_SECONDS)) for guest in guests],
        id=f"start/{order}",
        title=f"start {format_guests(guests)} on {', '.join(sorted({guest.target for guest in guests}))}",
        gate=(
            partial(takeover_checks.is_down_or_rejoined, node=handover.lost),
            partial(takeover_checks.moved_or_failed, guests=tuple(guests), lost=handover.lost, key=handover.key),
        ),
        previous_owner=handover.lost,
        done=(partial(takeover_checks.starts_have_ended, guests=tuple(guests), key=handover.key),),
        settled=(proof,) if verified else (),
        parallel=True,
        watch=tuple(detached.watch_queue(node) for node in dict.fromkeys(guest.target for guest in guests)),
        timeout=timeout,
        stable_for=max(STABLE_SECONDS if verified else 0.0, float(wave.delay)),
        leftovers=partial(_failed_start_repairs, guests=tuple(verified), key=handover.key) if verified else None,
    )
