"""CRM commands that move guests. ``ha-manager`` exits 0 even if the CRM refuses or loses one; only its journal tells.

The CRM reads its queue once per 10 s cycle, and keeps one command per resource until the resource's state changes. It
carries out a command only if the resource is in state ``started`` or ``stopped``.
"""

from __future__ import annotations

from pvefleet.cluster.ha_model import HaModel, build_ha_model
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.engine.procedure import REFUSED, Command
from pvefleet.facts.cluster_facts import ClusterFacts

_ATTEMPTS, _ACCEPT_SECONDS = 4, 25
"""How often a command is sent, and the seconds that the CRM has to accept it each time: a little over two cycles."""

# The script reads the journal of the master. The CRM writes its new state to disk a moment after logging it.
_MOVE = f"""\
verb=$1 sid=$2 node=$3
rejected="command '$verb $sid $node' error"
for attempt in $(seq {_ATTEMPTS}); do
  since=$(date +%s) tries={_ACCEPT_SECONDS}
  ha-manager crm-command "$verb" "$sid" "$node"
  while [ "$tries" -gt 0 ]; do
    told=$(journalctl -q --no-pager -o cat -u pve-ha-crm --since "@$since" | grep -e "$sid[' ]")
    case $told in
    *" to 'migrate'"* | *" to 'relocate'"*) sleep 2; exit 0 ;;
    *"command error"* | *"$rejected"* | *ignor*)
      printf '%s\\n' "$told" | grep -F -e "command error" -e "$rejected" -e ignor | tail -n 1
      exit {REFUSED}
      ;;
    esac
    tries=$((tries - 1))
    sleep 1
  done
done
echo "the CRM did not move $sid although the command was sent {_ATTEMPTS} times"
exit {REFUSED}
"""


def crm_move_command(through: str, verb: str, sid: str, pve_name: str) -> Command:
    """Return the command that has HA move a guest. It resends a lost request, and quotes the CRM if that refuses.

    Args:
        through: the master node.
        verb: ``migrate`` or ``relocate``.
        sid: the resource ID.
        pve_name: the target node's name in the cluster.
    """
    argv = ("/bin/sh", "-c", _MOVE, "pvefleet-move", verb, sid, pve_name)
    note = f"ha-manager crm-command {verb} {sid} {pve_name}"
    return Command(through, argv, 2.0 * _ATTEMPTS * _ACCEPT_SECONDS, note=note, may_refuse=True)


def crm_accepts_commands(facts: ClusterFacts) -> Verdict:
    """Check that the CRM processes commands: HA is not disarmed, and a master is active if there are HA resources.

    A disarmed CRM drops commands. Without HA resources there is no active master, and the first command activates one.
    """
    view = build_ha_model(facts, membership(facts))
    if view.manager is None:
        return unmet("the CRM status (manager_status) could not be read")
    if view.manager.disarm:
        return unmet(f"HA is {view.manager.disarm.state}, so HA commands would exit 0 but have no effect")
    return (
        unmet("no CRM master is active, so HA commands would stay queued")
        if view.has_resources and not view.has_active_master
        else MET
    )


def resource_accepts_commands(facts: ClusterFacts, *, sid: str) -> Verdict:
    """Check that the resource is in its requested state, ``started`` or ``stopped``, in which HA accepts commands."""
    view = build_ha_model(facts, membership(facts))
    service, wanted = view.services.get(sid), _target_state(view, sid)
    if service is None:
        return unmet(f"the CRM does not manage {sid}")
    if service.state == "error":
        return failed_permanently(f"HA resource {sid} is in error state")
    if service.state != wanted:
        return unmet(f"HA resource {sid} is in state {service.state}, in which the CRM drops commands")
    return MET


def _target_state(view: HaModel, sid: str) -> str:
    resource = (view.resources or {}).get(sid)
    return "stopped" if resource and resource.state in ("stopped", "disabled") else "started"


def is_resource_on_node(facts: ClusterFacts, *, sid: str, node: str) -> Verdict:
    """Check that HA has moved the resource to *node*. If the resource is back on its old node, the move has failed."""
    view = build_ha_model(facts, membership(facts))
    service = view.services.get(sid)
    if service is None:
        return unmet(f"the CRM does not manage {sid}")
    if service.state in ("migrate", "relocate"):
        return unmet(f"HA is still moving {sid} from {service.node} to {service.target}")
    if service.node == node:
        return MET
    queue = view.files.commands.value if view.files else None
    status_written_at = (view.manager.timestamp if view.manager else None) or 0
    # The CRM empties the queue at the start of a cycle, but writes the results to its status only at the end.
    if queue is not None and queue.changed_at is not None and (queue.lines or status_written_at <= queue.changed_at):
        return unmet("the CRM is still processing its command queue")
    reason = f"HA did not move {sid}; see the migration task log on {service.node}"
    return Verdict(False, reason, final=True, needs_second_poll=True)
