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
from pvefleet.app.command_line import prepare_stock
from pvefleet.app.heap import collect_rarely
from pvefleet.app.scope import Targets
from pvefleet.app.task import fleet
from pvefleet.views.pipes import quiet_on_a_closed_pipe

quiet_on_a_closed_pipe()
collect_rarely()


@fleet(targets=Targets.NONE, local=True)
def emergency(_):
    """Show the commands for when something is wrong.

    What fab alone shows, too.
    """
    from pvefleet.status.help import EmergencyReport

    return EmergencyReport()


@fleet(targets=Targets.NONE, local=True, names=("code",), help={"code": "Its code, or how that begins."})
def explain(_, code):
    """Explain a finding, and what to do.

    By the code that stands behind it. The beginning of a code lists all of them.
    Exit codes: 0, 2 there is none.

      pvefleet explain NOD-E-0001
      pvefleet explain QUO
    """
    from pvefleet.status.help import explained

    return explained(code)


@fleet(targets=Targets.NONE, local=True, names=("shell",), help={"shell": "bash, zsh or fish."})
def completion(_, shell):
    """Print what makes a shell complete.

    Tasks, options, nodes, guests, snapshots, runs: from hosts.toml, and from what
    reports have shown before. No node is asked. For fab, inv and pvefleet.

      source <(pvefleet completion bash)
    """
    from pvefleet.app.completion_scripts import completion_for

    return completion_for(shell)


@fleet(targets=Targets.NONE, local=True, json_alone=True, names=("parser",), help={"parser": "Its name; ? lists all."})
def parse(_, parser):
    """Turn a native output or file into JSON.

    For scripts. It reads standard input, and asks no node.
    Exit codes: 0, 2 there is no such parser, 13 the text was not understood.

      pvefleet parse guest_conf </etc/pve/qemu-server/100.conf
      corosync-quorumtool -s | pvefleet parse corosync_quorumtool
    """
    from pvefleet.status.parse_command import parsed

    return parsed(parser)


ns = Collection(cluster, guest, ha, node, replication, run, runbook, snapshot, explain, completion, parse)
ns.add_task(emergency, default=True)
prepare_stock("fabric.main", ns)
