"""Operate Proxmox VE clusters over SSH with their native commands."""

import sys
from pathlib import Path

# fab puts fabfile/ itself on sys.path, not the folder that holds it: parsers and pvefleet live there.
# In the single file this is no file, and all is on it already.
if Path(__file__).exists():
    sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from pvefleet.views.ending import end_without_cleanup

end_without_cleanup()

from invoke import Collection

from fabfile import cluster, guest, ha, node, replication, run, runbook, snapshot
from pvefleet.app.heap import collect_rarely
from pvefleet.app.parser_hooks import prepare_stock
from pvefleet.app.scope import Targets
from pvefleet.app.task import fleet
from pvefleet.views.pipes import quiet_on_a_closed_pipe

quiet_on_a_closed_pipe()
collect_rarely()


@fleet(targets=Targets.NONE, local=True)
def emergency(_):
    """List the commands for an emergency."""
    from pvefleet.help.emergency_and_explain import EmergencyReport

    return EmergencyReport()


@fleet(targets=Targets.NONE, local=True, names=("code",), help={"code": "A finding code, or a prefix of one."})
def explain(_, code):
    """Explain a finding code and its fix.

    Reports show the code next to each finding. A prefix lists all matching codes.
    Exit codes: 0 found, 2 unknown code.

      pvefleet explain NOD-E-0001
      pvefleet explain QUO
    """
    from pvefleet.help.emergency_and_explain import explained

    return explained(code)


@fleet(targets=Targets.NONE, local=True, names=("shell",), help={"shell": "bash, zsh or fish."})
def completion(_, shell):
    """Print a shell completion script.

    Completes commands, options, nodes, guests, snapshots and runs. The names come
    from hosts.toml and from earlier reports; no node is contacted.

      source <(pvefleet completion bash)
    """
    from pvefleet.app.completion_scripts import completion_for

    return completion_for(shell)


@fleet(
    targets=Targets.NONE,
    local=True,
    json_alone=True,
    names=("parser",),
    help={"parser": "The parser name; ? lists all parsers."},
)
def parse(_, parser):
    """Convert native output or a file to JSON.

    For scripts. Reads standard input and contacts no node.
    Exit codes: 0 done, 2 unknown parser, 13 unparsable input.

      pvefleet parse guest_conf </etc/pve/qemu-server/100.conf
      corosync-quorumtool -s | pvefleet parse corosync_quorumtool
    """
    from pvefleet.execution.parse_command import parsed

    return parsed(parser)


ns = Collection(cluster, guest, ha, node, replication, run, runbook, snapshot, explain, completion, parse)
ns.add_task(emergency, default=True)
prepare_stock("fabric.main", ns)
