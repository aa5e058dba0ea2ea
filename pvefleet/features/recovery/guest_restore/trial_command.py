"""``guest.restore --test``: validate the options, find the backups and build the procedure."""

from __future__ import annotations

import re
from collections.abc import Iterator

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.facts.backup.jobs import BACKUP_JOBS
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.features.recovery.guest_restore.choice_command import find_backups
from pvefleet.features.recovery.guest_restore.options import DEFAULT_PARALLEL, RestoreOptions, Start
from pvefleet.features.recovery.guest_restore.trial import RunRestoreTests
from pvefleet.features.recovery.guest_restore.trial_decide import FIRST_SPARE_ID, TrialRequest
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.restore_points import restore_points

_MAX_AGENT_TIMEOUT = 86400
_VOLUME_OWNER = re.compile(r"(?:vm|base|subvol|basevol)-([0-9]{3,9})-")


def restore_test(fleet: Fleet, options: RestoreOptions, agent_timeout: int) -> RunRestoreTests:
    """Return the procedure that tests the backups of the selected guests."""
    inapplicable = {
        "--start": options.start not in (Start.AUTO, Start.ONBOOT),
        "--parallel": options.parallel not in (1, DEFAULT_PARALLEL),
        "--off": bool(options.off),
    }
    if name := next((name for name, is_given in inapplicable.items() if is_given), ""):
        hint = "a restore test starts one test guest at a time, and does not depend on the original"
        raise UsageError(f"{name} cannot be combined with --test", hint=hint)
    if not 1 <= agent_timeout <= _MAX_AGENT_TIMEOUT:
        raise UsageError(f"invalid value {agent_timeout} for --agent-timeout; use 1 to {_MAX_AGENT_TIMEOUT} seconds")
    cluster, choice = find_backups(fleet, options, for_test=True)
    more_facts = fleet.facts(VOLUMES, BACKUP_JOBS)
    uses = (*_uses_by_backups_and_pools(cluster), *_uses_by_volumes_and_jobs(more_facts))
    used_ids = {vmid: use for vmid, use in uses if vmid >= FIRST_SPARE_ID or vmid == options.as_id}
    token = fleet.environment.nonce()[:16]
    jobs = (job for node in more_facts.responding_nodes for job in node.backup_jobs.or_else(()))
    for_all = tuple(sorted({job.id for job in jobs if job.enabled and job.all_guests}))
    return RunRestoreTests(
        TrialRequest(options, choice, token, agent_timeout, tuple(sorted(used_ids.items())), for_all)
    )


def _uses_by_backups_and_pools(cluster: Cluster) -> Iterator[tuple[int, str]]:
    for vmid, points in restore_points(cluster).by_vmid.items():
        yield vmid, f"the backup {points[0].volid} exists"
    for node in cluster.responding_nodes:
        for pool in node.guest_pools.or_else(()):
            yield from ((vmid, f"the VMID is a member of pool {pool.name}") for vmid in pool.vmids)


def _uses_by_volumes_and_jobs(cluster: Cluster) -> Iterator[tuple[int, str]]:
    """A storage that was not read is harmless: the node lists the target storage again, and frees nothing elsewhere."""
    for node in cluster.responding_nodes:
        for job in node.backup_jobs.or_else(()):
            yield from ((vmid, f"backup job {job.id} includes the VMID") for vmid in job.vmids)
        for storage in node.volume_listings.or_else(()):
            for name in storage.names:
                if owner := _VOLUME_OWNER.search(name):
                    yield int(owner[1]), f"the volume {storage.storage}:{name} exists on {node.name}"
