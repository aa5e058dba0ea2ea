"""Orders to HA: ``ha-manager`` exits 0 for those, too, that the manager refuses or loses. Its journal tells them apart.

The manager takes orders once in a round of 10 s, and keeps one for each guest until the guest's state changes. Only a
guest that is started or stopped carries one out.
"""

from __future__ import annotations

from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.engine.procedure import REFUSED, Command
from pvefleet.facts.cluster_facts import ClusterFacts

_ATTEMPTS, _SECONDS = 4, 25
"""So often an order is sent, and so many seconds the manager has to take it up: two rounds and some more."""

# The journal is that of the manager's node. Its new state is on disk a moment after it was told there.
_MOVE = f"""\
verb=$1 sid=$2 node=$3
for attempt in $(seq {_ATTEMPTS}); do
  since=$(date +%s) tries={_SECONDS}
  ha-manager crm-command "$verb" "$sid" "$node"
  while [ "$tries" -gt 0 ]; do
    told=$(journalctl -q --no-pager -o cat -u pve-ha-crm --since "@$since" | grep -e "$sid[' ]")
    case $told in
    *" to 'migrate'"* | *" to 'relocate'"*) sleep 2; exit 0 ;;
    *"command error"* | *ignor*)
      printf '%s\\n' "$told" | grep -e "command error" -e ignor | tail -n 1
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


def move(through: str, verb: str, sid: str, pve_name: str) -> Command:
    """Return the command that has HA move a guest: sent again where it was lost, refused in the manager's own words.

    Args:
        through: the manager's node.
        verb: ``migrate`` or ``relocate``.
        sid: the guest.
        pve_name: what the cluster calls the node that takes it.
    """
    argv = ("/bin/sh", "-c", _MOVE, "pvefleet-move", verb, sid, pve_name)
    note = f"ha-manager crm-command {verb} {sid} {pve_name}"
    return Command(through, argv, 2.0 * _ATTEMPTS * _SECONDS, note=note, may_refuse=True)


def takes_orders(facts: ClusterFacts) -> Verdict:
    """Does HA do what it is told? Disarmed, it drops orders; where guests are under HA, a manager has to report.

    Where none are, nobody manages, and the first order wakes a manager up.
    """
    view = ha_view(facts, membership(facts))
    if view.manager is None:
        return unmet("the CRM status (manager_status) could not be read")
    if view.manager.disarm:
        return unmet(f"HA is {view.manager.disarm.state}, so HA commands would exit 0 but have no effect")
    return unmet("no CRM master is active, so HA commands would stay queued") if view.used and not view.managed else MET


def carries_out(facts: ClusterFacts, *, sid: str) -> Verdict:
    """Is the guest in a state in which HA carries an order out, and in the one that is wanted of it?"""
    view = ha_view(facts, membership(facts))
    service, wanted = view.services.get(sid), _wanted(view, sid)
    if service is None:
        return unmet(f"the CRM does not manage {sid}")
    if service.state == "error":
        return failed_permanently(f"HA resource {sid} is in error state")
    if service.state != wanted:
        return unmet(f"HA resource {sid} is in state {service.state}, in which the CRM drops commands")
    return MET


def _wanted(view: HaView, sid: str) -> str:
    resource = (view.resources or {}).get(sid)
    return "stopped" if resource and resource.state in ("stopped", "disabled") else "started"


def is_on(facts: ClusterFacts, *, sid: str, node: str) -> Verdict:
    """Has HA brought the guest to the node? One that it has put back where it was has failed to go."""
    view = ha_view(facts, membership(facts))
    service = view.services.get(sid)
    if service is None:
        return unmet(f"the CRM does not manage {sid}")
    if service.state in ("migrate", "relocate"):
        return unmet(f"HA is still moving {sid} from {service.node} to {service.target}")
    if service.node == node:
        return MET
    orders = view.files.commands.value if view.files else None
    taken = (view.manager.timestamp if view.manager else None) or 0
    # The manager empties the file as its round begins, and tells what has come of the orders as that ends.
    if orders is not None and orders.changed_at is not None and (orders.lines or taken <= orders.changed_at):
        return unmet("the CRM is still processing its command queue")
    why = f"HA did not move {sid}; see the migration task log on {service.node}"
    return Verdict(False, why, final=True, needs_second_poll=True)
