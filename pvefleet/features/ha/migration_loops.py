"""HA repeats a failed migration without a limit, and shows the resource as migrating all the while."""

from __future__ import annotations

from collections.abc import Iterator

from parsers.manager_status import ServiceStatus
from pvefleet.core.advice import Fix, native_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import HA_MIGRATION_TOO_LONG
from pvefleet.facts.pve.ha import FailingMigration
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.state import HaModel


def migration_loop_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each HA resource whose migration keeps failing."""
    view = cluster.ha
    for node in cluster.responding_nodes:
        for failing in node.failing_migrations:
            service = view.services.get(f"vm:{failing.vmid}") or view.services.get(f"ct:{failing.vmid}")
            if service and service.node == node.name:
                yield _finding(with_advice_facts(cluster), view, service, failing)


def _finding(cluster: Cluster, view: HaModel, service: ServiceStatus, failing: FailingMigration) -> Finding:
    # A healthy cluster.status does not pay for this import.
    from pvefleet.features.guests.placement.prerequisites import why_migration_fails

    node, recent = service.node, cluster.node(service.node).recent_guest_tasks.or_none
    errors = [task.errors for task in (recent.tasks if recent else ()) if task.vmid == failing.vmid and task.errors]
    evidence = list(errors[-1]) if errors else []
    fix: Fix = (native_step(f"Read the task log on {node}", f"pvenode task log {failing.upid}", node=node),)
    # Between two attempts, the CRM names no target.
    targets = [service.target] if service.target else sorted(view.available_nodes.or_else(frozenset()) - {node})
    if cause := why_migration_fails(cluster, failing.vmid, targets):
        evidence.insert(0, f"{'cause' if len(targets) == 1 else 'possible cause'}: {cause.why}")
        fix = cause.fix or fix
    fix = (remark("HA retries as long as a rule or the maintenance mode requires the move"), *fix)
    message = f"the last {failing.failures} attempts to migrate {service.sid} off {node} have failed"
    return HA_MIGRATION_TOO_LONG.finding(service.sid, message, evidence, fix=fix)
