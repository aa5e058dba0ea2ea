"""Set all HA resources to ``ignored`` while the HA services are stopped. Emulates ``disarm-ha ignore``.

``qm`` and ``pct`` pass every request for an HA resource to the CRM, which is not running then, but they handle an
ignored guest themselves. The requested states are saved in a file in /etc/pve, which survives a run and a power cut.
"""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.engine.commands import Command
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.state import SAVED_STATES_FILE, HaModel
from pvefleet.model.verdict import MET, Verdict, unmet

_COMMAND_TIMEOUT = 600.0
"""The timeout for all resources together. ``ha-manager`` takes about a second for each."""

_HEAD = f"""\
set -u
cd /etc/pve/ha || exit 1
states() {{
  awk '/^[a-z]+:/ {{ if (sid) print sid, state; sid = $1 $2; state = "started" }}
    /^[ \\t]/ && $1 == "state" {{ state = $2 }}
    END {{ if (sid) print sid, state }}' resources.cfg
}}
kept={SAVED_STATES_FILE}
"""
"""The shared start of both scripts. The file of saved states has one line per resource, such as ``vm:100 started``."""

_IGNORE = f"""\
{_HEAD}\
# Save the states before changing any. Keep what an earlier attempt saved for resources that are now ignored.
{{ states | grep -v ' ignored$'; [ ! -e "$kept" ] || cat "$kept"; }} | awk '!seen[$1]++' >"$kept.new" || exit 1
mv -T "$kept.new" "$kept" || exit 1
while read -r sid state; do
  ha-manager set "$sid" --state ignored </dev/null
done <"$kept"
# Wait until the CRM drops the resources, or it would later expect them on their old nodes.
for second in $(seq 40); do
  cut -d ' ' -f 1 "$kept" | grep -qFf - manager_status || break
  sleep 1
done
"""

_RESTORE = f"""\
{_HEAD}\
[ -e "$kept" ] || exit 0
now=$(states)
failed=
while read -r sid state; do
  case " $* " in *" $sid "*) continue ;; esac
  # Skip a resource whose state the operator has changed since.
  printf '%s\\n' "$now" | grep -qxF "$sid ignored" || continue
  ha-manager set "$sid" --state "$state" </dev/null || failed=yes
done <"$kept"
[ -z "$failed" ] && rm -f "$kept"
"""


def ignore_all_command(through: str) -> Command:
    """Return the command that saves the requested states and sets every resource to ``ignored``, run on *through*."""
    line = "ha-manager set SID --state ignored (for each HA resource)"
    return Command(through, ("/bin/sh", "-c", _IGNORE, "pvefleet-ignore"), _COMMAND_TIMEOUT, note=line)


def restore_states_command(through: str, left_ignored: Sequence[str] = ()) -> Command:
    """Return the command that restores the saved requested states, except those of the resources in *left_ignored*."""
    line = "ha-manager set SID --state PREVIOUS_STATE (for each resource that was temporarily set to ignored)"
    return Command(through, ("/bin/sh", "-c", _RESTORE, "pvefleet-states", *left_ignored), _COMMAND_TIMEOUT, note=line)


def has_saved_states(view: HaModel) -> bool:
    """Return whether there are saved states to restore."""
    return view.files is not None and SAVED_STATES_FILE in view.files.present


def are_states_restored(cluster: Cluster) -> Verdict:
    """Check that the saved requested states have been restored."""
    view = cluster.ha
    if view.files is None:
        return unmet("the HA configuration (/etc/pve/ha) could not be read on any node")
    return unmet("the HA resources are still set to ignored") if has_saved_states(view) else MET


def are_all_resources_ignored(cluster: Cluster) -> Verdict:
    """Check that every resource is set to ``ignored``, except those in state ``error``, which reject the change."""
    view = cluster.ha

    in_error = {service.sid for service in view.services.values() if service.state == "error"}
    pending = next(
        (sid for sid, resource in view.resources.value.items() if resource.state != "ignored" and sid not in in_error),
        None,
    )
    return unmet(f"HA resource {pending} is not set to ignored yet") if pending else MET
