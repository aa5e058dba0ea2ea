"""``runbook.drill``: read the cluster and its earlier failovers and rehearsals, or the backups of another cluster."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from pvefleet.cli.change import run_context_for
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.standalone import require_cluster
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import Policy, node_key
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies
from pvefleet.engine.planning import plan_reads
from pvefleet.facts.backup.jobs import BACKUP_JOBS
from pvefleet.facts.section import Section
from pvefleet.features.drill import predict as analysis
from pvefleet.features.drill.report import DrillReport
from pvefleet.features.guests.sources.trials import RESTORE_TESTS
from pvefleet.features.recovery.guest_restore.choice import Choice
from pvefleet.features.recovery.guest_restore.choice_command import find_backups
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.features.recovery.guest_restore.procedure import RestoreGuests
from pvefleet.features.recovery.guest_restore.takeover_command import parse_source, read_source_guests
from pvefleet.features.runbooks.drill_site import predict_site_recovery
from pvefleet.features.runbooks.recovery_history_command import last_failovers, last_rehearsals
from pvefleet.transport.fanout import start_in_background


def run_drill(
    fleet: Fleet,
    lost: str,
    *,
    backups: str = "",
    storages: Sequence[str] = (),
    bridges: Sequence[str] = (),
    config_backup: str = "",
) -> DrillReport:
    """Predict the effect of losing the node or cluster *lost*, or each node in turn if *lost* is empty.

    A node has precedence over a cluster of the same name, unless the name starts with ``@``.
    """
    names, key = [entry.name for entry in fleet.entries], node_key(lost, fleet.entries)
    if is_config_only := bool(fleet.offline and fleet.offline.is_config_only):
        names = [peer.name for peer in fleet.facts().membership.peers] or names
    has_site_options = bool(backups or storages or bridges or config_backup)
    site = "" if key in names else lost.removeprefix("@")
    if site and (site != lost or has_site_options or site in (fleet.cluster, *fleet.other_cluster_names)):
        _require_standby(fleet, site)
        source = parse_source(
            fleet, site, backups=backups, storages=storages, bridges=bridges, config_backup=config_backup
        )
        return _drill_site(fleet, RestoreOptions("@all", source=source, standby_tables=fleet.standby_tables))
    if has_site_options:
        raise UsageError("--backups, --map-storage, --map-bridge and --config-backup require --lost CLUSTER")
    if lost and key not in names:
        where = "corosync.conf" if is_config_only else "hosts.toml"
        raise UsageError(f"--lost: {where} has no node {lost} in this cluster", hint=unknown_node_hint(lost, names))
    require_cluster(fleet, _standalone_command(fleet))
    cluster = fleet.facts(*analysis.DRILL_SECTIONS, *([BACKUP_JOBS] if is_config_only else []))
    proofs = {}
    if fleet.nodes:
        # Do not wait a second time for nodes that have just failed to respond.
        responding = tuple(node for node in fleet.nodes if cluster.node(node.name).responded)
        proofs = last_rehearsals(fleet.environment, cluster.fingerprint)
        for vmid, failover in last_failovers(
            journal_copies.read_runs(run_context_for(replace(fleet, nodes=responding))).runs
        ).items():
            known = proofs.get(vmid, failover)
            proofs[vmid] = replace(known, at=max(known.at, failover.at))
    objectives = analysis.Objectives(fleet.policy.rpo_seconds, fleet.policy.rto_seconds)
    return analysis.predict_recovery(
        cluster, key, objectives, proofs, {table.backups for table in fleet.standby_tables}
    )


def _standalone_command(fleet: Fleet) -> str:
    """Return the arguments that a standalone host can use instead of the drill for a node."""
    if fleet.standby_tables:
        return f"-H @{fleet.cluster} runbook.drill --lost @{fleet.standby_tables[0].source}"
    if fleet.standby_names:
        return f"-H @{fleet.standby_names[0]} runbook.drill --lost @{fleet.cluster}"
    return "guest.restore @all --test --plan"


def _require_standby(fleet: Fleet, site: str) -> None:
    """Raise UsageError unless *fleet* consists of the live nodes of another cluster than *site*."""
    if fleet.record or fleet.replay or fleet.offline:
        message = "--record, --replay and --offline cannot be combined with the loss of a cluster"
        raise UsageError(message, hint="to read the lost cluster's guests from a file, use --config-backup PATH")
    if site == fleet.cluster:
        standby = next(iter((*fleet.standby_names, *fleet.other_cluster_names)), "")
        step = pvefleet_step("run it there", TaskCall("-H", f"@{standby}", "runbook.drill", "--lost", site))
        hint = step if standby else "add the standby to hosts.toml as another cluster, and select it with -H @NAME"
        raise UsageError(f"the command acts on {site} itself, but the drill for its loss runs on a standby", hint=hint)


def _drill_site(fleet: Fleet, options: RestoreOptions) -> DrillReport:
    """Read what a restore with *options* would read, except for the evidence."""
    source = options.source
    assert source is not None
    reading = start_in_background(partial(read_source_guests, fleet, source))
    reads = plan_reads(RestoreGuests(options, Choice(), key=""))
    facts = fleet.facts(RESTORE_TESTS, *(section for section in reads if isinstance(section, Section)))
    search = None
    # A search is refused if the standby's own guests are unknown. The report then says why they are.
    with suppress(Refused):
        search = find_backups(fleet, options, reading=reading) if facts.responding_nodes else None
    clusters = fleet.inventory.clusters if fleet.inventory else ()
    policy = next((cluster.policy for cluster in clusters if cluster.name == source.source), Policy())
    return predict_site_recovery(facts, options, search, reading(), policy.guest_objectives)
