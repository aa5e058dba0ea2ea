"""Guests that HA ignores while its services are stopped: the older way to ``disarm-ha ignore``.

``qm`` and ``pct`` hand everything about a guest under HA to a manager that does not run; of an ignored one they see to
it themselves. What HA is to do with each is kept in a file of the cluster, which outlives a run and a power cut.
"""

from __future__ import annotations

from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.stopped_agents import KEPT_STATES
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.engine.procedure import Command
from pvefleet.facts.cluster_facts import ClusterFacts

_SECONDS = 600.0
"""``ha-manager`` takes a second for each guest."""

_HEAD = f"""\
set -u
cd /etc/pve/ha || exit 1
states() {{
  awk '/^[a-z]+:/ {{ if (sid) print sid, state; sid = $1 $2; state = "started" }}
    /^[ \\t]/ && $1 == "state" {{ state = $2 }}
    END {{ if (sid) print sid, state }}' resources.cfg
}}
kept={KEPT_STATES}
"""
"""The kept file has a line for each guest, such as ``vm:100 started``."""

_IGNORE = f"""\
{_HEAD}\
# Written before anything is changed. What an earlier attempt has kept of those that are ignored by now stays.
{{ states | grep -v ' ignored$'; [ ! -e "$kept" ] || cat "$kept"; }} | awk '!seen[$1]++' >"$kept.new" || exit 1
mv -T "$kept.new" "$kept" || exit 1
while read -r sid state; do
  ha-manager set "$sid" --state ignored </dev/null
done <"$kept"
# The manager has to forget where they are, or it looks for them there later.
for second in $(seq 40); do
  cut -d ' ' -f 1 "$kept" | grep -qFf - manager_status || break
  sleep 1
done
"""

_PUT_BACK = f"""\
{_HEAD}\
[ -e "$kept" ] || exit 0
now=$(states)
failed=
while read -r sid state; do
  # What somebody has changed since is left alone.
  printf '%s\\n' "$now" | grep -qxF "$sid ignored" || continue
  ha-manager set "$sid" --state "$state" </dev/null || failed=yes
done <"$kept"
[ -z "$failed" ] && rm -f "$kept"
"""


def ignore(through: str) -> Command:
    """Return what has HA ignore every guest, by the ``ha-manager`` of one node."""
    line = "ha-manager set SID --state ignored (for each HA resource)"
    return Command(through, ("/bin/sh", "-c", _IGNORE, "pvefleet-ignore"), _SECONDS, note=line)


def put_back(through: str) -> Command:
    """Return what gives them back to HA as they were; it does nothing where there is nothing to put back."""
    line = "ha-manager set SID --state PREVIOUS_STATE (for each resource that was temporarily set to ignored)"
    return Command(through, ("/bin/sh", "-c", _PUT_BACK, "pvefleet-states"), _SECONDS, note=line)


def are_kept(view: HaView) -> bool:
    """Is there anything to put back?"""
    return view.files is not None and KEPT_STATES in view.files.present


def all_put_back(facts: ClusterFacts) -> Verdict:
    """Does HA look after every guest again that it ignored for the time?"""
    view = ha_view(facts, membership(facts))
    if view.files is None:
        return unmet("the HA configuration (/etc/pve/ha) could not be read on any node")
    return unmet("the HA resources are still set to ignored") if are_kept(view) else MET


def all_ignored(facts: ClusterFacts) -> Verdict:
    """Does HA ignore every guest? One in error takes no order."""
    view = ha_view(facts, membership(facts))
    if view.resources is None:
        return unmet("the HA resource configuration could not be read")
    given_up = {one.sid for one in view.services.values() if one.state == "error"}
    left = next((sid for sid, one in view.resources.items() if one.state != "ignored" and sid not in given_up), None)
    return unmet(f"HA resource {left} is not set to ignored yet") if left else MET
